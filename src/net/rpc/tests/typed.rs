//! Tests of the registry of typed calls.

use wire::daemon::{decode_bytes, decode_head, encode_bytes};

use super::*;

/// Declares a request whose argument is the bare number 1, and whose reply is a JSON number.
macro_rules! request {
    ($name:ident, $method:expr) => {
        struct $name;

        impl Request for $name {
            type Reply = u64;
            const METHOD: Method = $method;
            const ENCODING: Encoding<Self> =
                Encoding::<Self>::command(|_| vec![1], |data| Ok((data == [1]).then_some(Self)));
        }
    };
}

request!(Count, Method::new("Test", "Count"));
request!(OpenCount, Count::METHOD.open().variant());
request!(Page, Call::Status.method().variant());
request!(Impostor, Method::new("Cluster", "Pin"));

#[derive(Default)]
struct Secret;

impl Request for Secret {
    type Reply = u64;
    const METHOD: Method = Method::command("secret");
    const ENCODING: Encoding<Self> = Encoding::<Self>::BARE_COMMAND;
}

#[derive(Default)]
struct Harmless;

impl Request for Harmless {
    type Reply = u64;
    const METHOD: Method = Method::command("harmless").also_for_public_members();
    const ENCODING: Encoding<Self> = Encoding::<Self>::BARE_COMMAND;
}

fn register<R: Request<Reply = u64>>(registry: &Registry) {
    registry.serve(&7, |number, _: R| async move { Ok(number) });
}

fn serving(fake: Fake) -> Arc<Fake> {
    let registry = Registry::default();
    registry.serve_stream(&(), |(), Read| {
        stream::iter([Err(cluster_types::api::Error::internal("ordinary"))]).boxed()
    });
    register::<Count>(&registry);
    register::<Page>(&registry);
    register::<Secret>(&registry);
    register::<Harmless>(&registry);

    Arc::new(Fake {
        routes: registry.finish(),
        ..fake
    })
}

async fn call(fake: &Arc<Fake>, method: Method, argument: &[u8]) -> Result<Bytes, Error> {
    client::unary(serve(Arc::clone(fake)), &method, None, argument).await
}

async fn run(fake: &Arc<Fake>, command: &str) -> Result<Vec<Bytes>, Error> {
    let arguments = stream::iter([encode_bytes(command.as_bytes()).into()]).boxed();
    let replies = client::streaming(serve(Arc::clone(fake)), &Method::QUERY, arguments, true);
    replies.collect::<Vec<_>>().await.into_iter().collect()
}

#[tokio::test]
async fn new_method_is_only_for_trusted_peers() {
    let trusting = serving(Fake::default());
    let wary = serving(Fake {
        trusts_none: true,
        ..Fake::default()
    });

    // The digit is also a msgpack value.
    assert_eq!(call(&trusting, Count::METHOD, &[1]).await.unwrap(), "7");
    let refused = call(&wary, Count::METHOD, &[1]).await.unwrap_err();
    assert!(refused.is_refusal(), "{refused}");

    let unknown = call(&trusting, Method::new("Test", "Other"), &[1]).await;
    let unknown = unknown.unwrap_err().to_string();
    assert_eq!(unknown, "rpc: can't find method Other");
}

#[tokio::test]
async fn variant_leaves_other_arguments_to_the_method_of_go() {
    let fake = serving(Fake {
        row: NOTHING.to_vec(),
        ..Fake::default()
    });

    assert_eq!(call(&fake, Page::METHOD, &[1]).await.unwrap(), "7");
    assert_eq!(call(&fake, Page::METHOD, b"\xc0").await.unwrap(), NOTHING);
}

#[tokio::test]
async fn command_is_recognised_only_in_its_exact_form() {
    let fake = serving(Fake::default());

    let replies = run(&fake, "secret").await.unwrap();
    assert_eq!(decode_head(&replies[0]), Ok(Ok(Default::default())));
    assert_eq!(decode_bytes(&replies[1]).unwrap(), b"7");

    for command in ["secret?arg=1", "secrets", ""] {
        let error = run(&fake, command).await.unwrap_err();
        assert_eq!(error.to_string(), "ordinary", "{command}");
    }
}

#[tokio::test]
async fn public_member_may_send_only_the_commands_that_allow_it() {
    let fake = serving(Fake {
        exposes_all: true,
        ..Fake::default()
    });

    assert!(run(&fake, "harmless").await.is_ok());
    for command in ["secret", "harmless?arg=1", "cat"] {
        let error = run(&fake, command).await.unwrap_err().to_string();
        assert!(error.contains("the cluster is private"), "{error}");
    }
}

#[test]
#[should_panic = "has two handlers"]
fn second_handler_of_a_request_is_refused() {
    let registry = Registry::default();
    register::<Secret>(&registry);
    register::<Secret>(&registry);
}

#[test]
#[should_panic = "has two declarations that differ"]
fn variant_cannot_change_the_policy_of_its_method() {
    let registry = Registry::default();
    register::<Count>(&registry);
    register::<OpenCount>(&registry);
}

#[test]
#[should_panic = "is a method of Go"]
fn method_that_go_closes_cannot_be_registered() {
    register::<Impostor>(&Registry::default());
}

#[test]
fn finished_registry_keeps_no_component_alive() {
    let registry = Registry::default();
    let component = Arc::new(registry.clone());
    registry.serve(&component, |_, Count| async { Ok(0) });

    drop(registry.finish());

    assert_eq!(Arc::strong_count(&component), 1);
}
