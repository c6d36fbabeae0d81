//! Tests of which error messages of Kubo 0.42.0 indicate damaged blocks.

use super::*;

#[tokio::test]
async fn block_read_errors_count_as_damage() {
    let (kubo, client) = fake().await;
    kubo.set_pinned(ALPHA, "recursive");
    for (message, is_damage) in [
        (
            "error traversing DAG: block was not found locally (offline): ipld: could not find QmX",
            true,
        ),
        ("block in storage has different hash than requested", true),
        ("error traversing DAG: unexpected EOF", true),
        ("error traversing DAG: proto: invalid field number", true),
        (
            "protobuf: (PBNode) invalid wireType, expected 2, got 3",
            true,
        ),
        (
            "error traversing DAG: read blocks/AB/CIQ.data: is a directory",
            true,
        ),
        ("open /data/file: no such file or directory", true),
        ("open blocks/AB/CIQ.data: too many open files", false),
        ("json: unsupported value: NaN", true),
        (
            "no decoder registered for multicodec code 133 (0x85)",
            false,
        ),
        ("context canceled", false),
    ] {
        let body = format!("{{\"Message\":\"{message}\",\"Code\":0,\"Type\":\"error\"}}");
        kubo.set_rules(vec![Rule::reply(
            "dag/stat",
            "500 Internal Server Error",
            &body,
        )]);
        let found = client.verify(&pin(ALPHA, -1)).await;
        assert_eq!(
            matches!(found, Ok(Verified::Damaged(_))),
            is_damage,
            "{message}: {found:?}"
        );
        assert_eq!(found.is_err(), !is_damage, "{message}");
    }
}

#[tokio::test]
async fn empty_file_is_not_damaged() {
    let (kubo, client) = fake().await;
    // This is the CID of an empty file.
    let empty = "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku";
    kubo.set_pinned(empty, "recursive");
    let body = "{\"Message\":\"json: unsupported value: NaN\",\"Code\":0,\"Type\":\"error\"}";
    kubo.set_rules(vec![Rule::reply(
        "dag/stat",
        "500 Internal Server Error",
        body,
    )]);
    assert_eq!(
        client.verify(&pin(empty, -1)).await.unwrap(),
        Verified::Whole
    );
    kubo.set_pinned(ALPHA, "direct");
    kubo.set_rules(vec![Rule::reply(
        "block/stat",
        "200 OK",
        r#"{"Key":"","Size":0}"#,
    )]);
    assert!(matches!(
        client.verify(&pin(ALPHA, 0)).await,
        Ok(Verified::Damaged(_))
    ));
}

#[tokio::test]
async fn emptied_block_is_noticed_without_the_trailer() {
    let (kubo, client) = fake().await;
    let empty = "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku";
    kubo.set_pinned(empty, "recursive");
    kubo.set_pinned(ALPHA, "recursive");
    kubo.set_rules(vec![Rule::reply("dag/stat", "200 OK", "")]);
    assert!(matches!(
        client.verify(&pin(ALPHA, -1)).await,
        Ok(Verified::Damaged(_))
    ));
    kubo.set_rules(vec![Rule::reply("dag/stat", "200 OK", "")]);
    assert_eq!(
        client.verify(&pin(empty, -1)).await.unwrap(),
        Verified::Whole
    );
}

/// Returns a line of `repo/verify` about the block [`ALPHA`].
fn corruption(cause: &str) -> String {
    format!("{{\"Msg\":\"block {ALPHA} was corrupt ({cause})\",\"Progress\":0}}\n")
}

#[tokio::test]
async fn nothing_is_removed_while_some_block_is_merely_unreadable() {
    let (kubo, client) = fake().await;
    let changed = corruption("block in storage has different hash than requested");
    let unreadable = corruption("open blocks/AB/CIQ.data: permission denied");
    kubo.set_rules(vec![Rule::reply(
        "repo/verify",
        "200 OK",
        &(changed + &unreadable),
    )]);

    let failure = client.remove_corrupt_blocks().await.unwrap_err();
    assert!(failure.to_string().contains("permission denied"));
    assert_eq!(kubo.n_requests("drop=true"), 0);
}

#[tokio::test]
async fn unreadable_block_is_not_taken_for_a_missing_one() {
    let (kubo, client) = fake().await;
    for (message, expected) in [
        ("block was not found locally (offline)", Some(false)),
        ("QmX is blocked and cannot be provided", Some(false)),
        ("open blocks/AB/CIQ.data: input/output error", None),
        ("open blocks/AB/CIQ.data: permission denied", None),
    ] {
        let body = format!("{{\"Message\":\"{message}\",\"Code\":0,\"Type\":\"error\"}}");
        kubo.set_rules(vec![Rule::reply(
            "block/stat",
            "500 Internal Server Error",
            &body,
        )]);

        let has_block = client.has_block(&pin(ALPHA, -1).cid).await;
        assert_eq!(has_block.ok(), expected, "{message}");
    }
}
