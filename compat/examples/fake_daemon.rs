//! Runs the fake Kubo daemon as a program, to test a peer that has no IPFS daemon. Prints the
//! listen address and exits when standard input is closed.

use cluster_compat::testing::kubo::FakeKubo;
use tokio::io::AsyncReadExt;

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let kubo = FakeKubo::start().await?;
    println!("{}", kubo.multiaddr());
    tokio::io::stdin().read_to_end(&mut Vec::new()).await?;
    kubo.stop().await;
    Ok(())
}
