//! The `key` commands, which copy the IPNS keys of the embedded IPFS node to and from files in
//! Kubo's formats.
//!
//! They use the keystore directly and take no lock, so they work whether or not the peer runs. As
//! in Kubo, no HTTP API returns a private key.

use std::error::Error;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use cluster_compat::config::{Identity, read_text};
use cluster_compat::file::sync_parent;
use node::keystore::{KeyFormat, Keystore, MAX_KEY_BYTES, PrivateKey};

use super::Context;
use super::owner::as_caller;
use crate::cli::exit::{Failure, failed, print};
use crate::cli::table::{Command, Flag, Run};

const EXPORT: &str = "
Writes a private key to a new file that only its owner can read. The file is not
encrypted, and whoever has it can publish under the key's IPNS name. The default
file is NAME.key, or NAME.pem for the PEM format. The peer may be running.
";

const IMPORT: &str = "
Stores a key from \"key export\" or from Kubo's \"ipfs key export\" under a name that
is not in use. Run it as the peer's user. The peer may be running. The IPNS
record is not part of the key, so publish the name again afterwards.
";

pub(super) fn commands() -> Command {
    let format = || {
        let usage = "file `FORMAT`: 'libp2p-protobuf-cleartext' or 'pem-pkcs8-cleartext'";
        Flag::string("format, f", usage, KeyFormat::Protobuf.name())
    };
    Command {
        name: "key",
        usage: "Exports and imports the IPNS keys of the embedded IPFS node",
        commands: vec![
            Command {
                name: "list",
                usage: "print the IPNS name and the name of each key",
                args_usage: " ",
                ..Command::default()
            },
            Command {
                name: "export",
                usage: "save a key to a file",
                args_usage: "<name>",
                description: EXPORT,
                flags: vec![
                    Flag::string("output, o", "write the key to `FILE`", ""),
                    format(),
                ],
                ..Command::default()
            },
            Command {
                name: "import",
                usage: "add a key from a file",
                args_usage: "<name> <file>",
                description: IMPORT,
                flags: vec![format()],
                ..Command::default()
            },
        ],
        ..Command::default()
    }
}

pub(super) async fn run(context: &Context, run: &Run, command: &str) -> Result<(), Failure> {
    let config = super::node::config(context).await?;
    let directory = config.embedded.path(&context.folder);
    let is_configured = config.embedded.present && context.service_json().exists();
    if !is_configured && !directory.is_dir() {
        let cause = format!(
            "there is no embedded IPFS node in {}; name the peer's configuration directory with \
             --config, or use \"ipfs key\" if the peer uses Kubo",
            directory.display()
        );
        return Err(Failure::new("opening the keystore", cause));
    }

    let keystore = Keystore::new(&directory);
    let output = match command {
        "export" => export(&directory, run).map_err(failed("exporting the key"))?,
        "import" => import(&keystore, run).map_err(failed("importing the key"))?,
        _ => {
            let keys = keystore.list().map_err(failed("listing the keys"))?;
            keys.iter()
                .map(|(name, key)| format!("{} {name}\n", key.ipns_name()))
                .collect()
        }
    };
    print(&output);
    Ok(())
}

fn key_format(run: &Run) -> Result<KeyFormat, String> {
    let name = run.flags.string("format");
    KeyFormat::parse(name).ok_or_else(|| {
        format!(
            "unknown format {name:?}; use {} or {}",
            KeyFormat::Protobuf.name(),
            KeyFormat::Pem.name()
        )
    })
}

/// Reads a key of the node in `directory`. The key `self` is the node's identity.
fn read_key(directory: &Path, name: &str) -> Result<Option<PrivateKey>, Box<dyn Error>> {
    if name != "self" {
        return Ok(Keystore::new(directory).get(name)?);
    }

    let path = directory.join(node::IDENTITY);
    let identity = Identity::parse(&read_text(&path)?)?;
    Ok(Some(PrivateKey::of(identity.keypair)?))
}

fn export(directory: &Path, run: &Run) -> Result<String, String> {
    let [name] = &run.args[..] else {
        return Err("give the name of one key; \"key list\" shows them".into());
    };
    let name = name.to_string_lossy();
    let format = key_format(run)?;

    let key = read_key(directory, &name).map_err(|cause| cause.to_string())?;
    let key =
        key.ok_or_else(|| format!("no key is named {name:?}; \"key list\" shows the names"))?;
    let bytes = key.encode(format).map_err(|cause| cause.to_string())?;

    let extension = if format == KeyFormat::Pem {
        "pem"
    } else {
        "key"
    };
    let path = match run.flags.string("output") {
        // A key's name may contain slashes, which must not select another directory.
        "" => PathBuf::from(format!("{}.{extension}", name.replace('/', "_"))),
        path => PathBuf::from(path),
    };

    as_caller(|| write_private(&path, &bytes)).map_err(|cause| match cause.kind() {
        ErrorKind::AlreadyExists => {
            format!("{} exists; name another file with --output", path.display())
        }
        _ => format!("{}: {cause}", path.display()),
    })?;

    Ok(format!(
        "Saved the key of {} to {}\n",
        key.ipns_name(),
        path.display()
    ))
}

/// Writes a new file with mode 0600. An existing file is refused, because it may be the only copy
/// of another key.
fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(bytes)
        .and_then(|()| file.sync_all())
        .and_then(|()| sync_parent(path))
        .inspect_err(|_| drop(std::fs::remove_file(path)))
}

fn import(keystore: &Keystore, run: &Run) -> Result<String, String> {
    let [name, path] = &run.args[..] else {
        return Err("give a name for the key, and its file".into());
    };
    let name = name.to_string_lossy();
    let format = key_format(run)?;

    let mut bytes = Vec::new();
    let read = as_caller(|| File::open(path))
        .and_then(|file| file.take(MAX_KEY_BYTES as u64).read_to_end(&mut bytes));
    read.map_err(|cause| format!("{}: {cause}", path.display()))?;
    let key = PrivateKey::decode(&bytes, format)
        .map_err(|cause| format!("{}: {cause}", path.display()))?;

    keystore
        .insert(&name, &key)
        .map_err(|cause| cause.to_string())?;
    Ok(format!(
        "Imported the key of {} as {name}\n",
        key.ipns_name()
    ))
}
