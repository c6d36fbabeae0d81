//! Tests what the embedded node offers clients of Kubo 0.43: URIs as arguments and in headers,
//! `ls --sort-size`, secp256k1 keys, and its rules for the lifetime and TTL of a name.

use cluster_compat::types::Cid;

use crate::drivers::local_node::LocalNode;

async fn isolated() -> LocalNode {
    LocalNode::start_with(|config| config.delegated_routers.clear()).await
}

#[tokio::test]
async fn uri_is_equivalent_to_its_path() {
    let node = isolated().await;
    let root = node.add_directory(&[("a b", b"text")]).await;
    let published = node
        .rpc
        .call(
            "name/publish",
            &[("arg", &format!("ipfs://{root}")), ("offline", "true")],
        )
        .await;
    assert_eq!(published["Value"], format!("/ipfs/{root}"));
    let name = published["Name"].as_str().unwrap();
    let run = async |command: &str, arg: &str| {
        let output = node
            .rpc
            .call_raw(command, &[("arg", arg), ("offline", "true")])
            .await;
        output.unwrap_or_else(|cause| panic!("{command} {arg}: {cause}"))
    };
    let commands = "refs resolve block/get block/stat dag/get dag/resolve dag/export files/stat pin/add pin/ls";
    for (namespace, root) in [("ipfs", root.as_str()), ("ipns", name)] {
        for uri in [
            format!("{namespace}://{root}"),
            format!("{}:{root}", namespace.to_uppercase()),
        ] {
            for command in commands.split(' ') {
                assert_eq!(
                    run(command, &uri).await,
                    run(command, &format!("/{namespace}/{root}")).await,
                    "{command}"
                );
            }
            assert_eq!(run("cat", &format!("{uri}/a b")).await, b"text");
            assert!(
                run("get", &uri).await.starts_with(root.as_bytes()),
                "the archive is named after the root"
            );
            run("ls", &uri).await;
            run("pin/rm", &uri).await;
        }
    }
    assert_eq!(
        run("name/resolve", &format!("ipns://{name}")).await,
        run("name/resolve", name).await
    );
    let refused = node
        .rpc
        .call_raw("name/resolve", &[("arg", &format!("ipfs://{root}"))])
        .await
        .unwrap_err();
    assert!(refused.contains("is not an IPNS name"), "{refused}");
    node.rpc
        .call_raw(
            "files/cp",
            &[("arg", &format!("ipfs://{root}/a b")), ("arg", "/")],
        )
        .await
        .unwrap();
    assert_eq!(run("files/read", "/a b").await, b"text");
    node.rpc
        .call_raw("routing/findprovs", &[("arg", &format!("ipfs://{root}"))])
        .await
        .unwrap();
    let refused = node
        .rpc
        .call_raw("routing/findprovs", &[("arg", &format!("ipfs://{root}/a"))])
        .await
        .unwrap_err();
    assert!(refused.contains("not a single CID"), "{refused}");

    let cid: Cid = root.parse().unwrap();
    for (path, escaped) in [("/a%20b", "/a%20b"), ("/", "/"), ("/no&such", "/no%26such")] {
        let response = node.get(&format!("/ipfs/{root}{path}"), &[]).await;
        let expected = format!("ipfs://{}{escaped}", Cid::new_v1(cid.codec(), *cid.hash()));
        assert_eq!(response.headers()["ipfs-uri"], &expected);
        assert!(
            response.headers()["access-control-expose-headers"]
                .to_str()
                .unwrap()
                .contains("Ipfs-Uri")
        );
    }
}

#[tokio::test]
async fn x_ipfs_path_is_the_decoded_path_or_absent() {
    let node = isolated().await;
    let root = node.add_directory(&[("50% #1?.txt", b"text")]).await;

    for (escaped, expected) in [
        ("", Some("")),
        ("50%25%20%231%3F.txt", Some("50% #1?.txt")),
        ("missing%2541+b", Some("missing%41+b")),
        ("Gr%C3%BC%C3%9Fe", None),
        ("latin%FC", None),
        ("two%0Alines", None),
        ("delete%7F", None),
        ("space%20", None),
    ] {
        let response = node.get(&format!("/ipfs/{root}/{escaped}"), &[]).await;
        let headers = response.headers();

        let sent = headers.get("x-ipfs-path");
        let sent = sent.map(|value| value.to_str().unwrap().to_owned());
        let expected = expected.map(|name| format!("/ipfs/{root}/{name}"));
        assert_eq!(sent, expected, "{escaped}");
        assert!(headers.contains_key("ipfs-uri"), "{escaped}");
    }
}

#[tokio::test]
async fn ls_sorts_by_size_and_counts_a_directory_as_empty() {
    let node = isolated().await;
    let files: [(&str, &[u8]); 5] = [
        ("a", b"1"),
        ("b/large", b"123456789"),
        ("c", b""),
        ("d", b"123"),
        ("e", b"321"),
    ];
    let root = node.add_directory(&files).await;
    let sorting = [("arg", root.as_str()), ("sort-size", "true")];

    let listing = node.rpc.call("ls", &sorting).await;
    let links = listing["Objects"][0]["Links"].as_array().unwrap();
    let rows: Vec<_> = links
        .iter()
        .map(|link| format!("{} {}", link["Name"].as_str().unwrap(), link["Size"]))
        .collect();
    assert_eq!(rows, ["d 3", "e 3", "a 1", "b 0", "c 0"]);

    for (option, expected) in [
        (("stream", "true"), "cannot use --sort-size with --stream"),
        (
            ("size", "false"),
            "cannot use --sort-size with --size=false",
        ),
    ] {
        let args = [sorting[0], sorting[1], option];
        let refused = node.rpc.call_raw("ls", &args).await.unwrap_err();
        assert!(refused.contains(expected), "{refused}");
    }
}

#[tokio::test]
async fn secp256k1_key_publishes_with_a_checked_lifetime_and_ttl() {
    let node = isolated().await;
    let generate = async |size| {
        node.rpc
            .call_raw(
                "key/gen",
                &[("arg", "k"), ("type", "secp256k1"), ("size", size)],
            )
            .await
    };
    assert!(
        generate("2048")
            .await
            .unwrap_err()
            .contains("invalid key size 2048")
    );
    generate("256").await.unwrap();
    for (lifetime, ttl, expected) in [
        ("0s", "", "lifetime must be greater than zero, got 0s"),
        ("1h", "-1s", "ttl must not be negative, got -1s"),
        (
            "1m",
            "2m",
            "ttl (2m0s) must not be greater than lifetime (1m0s)",
        ),
        ("1m", "", ""),
        ("1m", "5m0s", ""),
    ] {
        let args = [
            ("arg", "bafkqaaa"),
            ("key", "k"),
            ("offline", "true"),
            ("lifetime", lifetime),
            ("ttl", ttl),
        ];
        let error = node
            .rpc
            .call_raw("name/publish", &args)
            .await
            .err()
            .unwrap_or_default();
        assert!(
            error.contains(expected) && error.is_empty() == expected.is_empty(),
            "{lifetime} {ttl}: {error}"
        );
    }
}
