//! Tests the reader on DAGs in memory.

use ipld::pb::Node as PbNode;

use super::*;

struct InMemory(Vec<Block>);

#[async_trait]
impl BlockSource for InMemory {
    async fn block(&self, cid: Cid) -> Result<Bytes, Error> {
        self.0
            .iter()
            .find(|block| block.cid == cid)
            .map(|block| block.data.clone())
            .ok_or(Error::NotFound(cid))
    }
}

fn block(data: &[u8]) -> Block {
    block_with_codec(ipld::RAW, data)
}

fn block_with_codec(codec: u64, data: &[u8]) -> Block {
    let cid = Cid::new_v1(
        codec,
        ipld::hash::digest(ipld::names::SHA2_256, 32, data).unwrap(),
    );
    Block {
        cid,
        data: Bytes::copy_from_slice(data),
        is_spare: false,
    }
}

fn request(blocks: &[&Block], path: &[u8]) -> Reader {
    let path = ContentPath::below(blocks[0].cid, path);
    let blocks = Arc::new(InMemory(
        blocks.iter().map(|block| (*block).clone()).collect(),
    ));
    Reader {
        blocks,
        path,
        filter: None,
        shared_as: None,
    }
}

fn directory(entries: &[(&[u8], Cid)]) -> Block {
    let link = |(name, cid): &(&[u8], Cid)| {
        PbLink::decode(&ipld::pb::RawLink {
            hash: &cid.to_bytes(),
            name: Some(name),
            tsize: None,
        })
        .unwrap()
    };
    let node = PbNode {
        links: entries.iter().map(link).collect(),
        data: Some(vec![8, 1]),
    };
    block_with_codec(ipld::DAG_PB, &node.encode())
}

async fn read(request: Reader, format: ContentFormat) -> api::Result<Vec<u8>> {
    Ok(request
        .read(format)
        .await?
        .try_collect::<Vec<_>>()
        .await?
        .concat())
}

#[tokio::test]
async fn listing_describes_missing_and_foreign_entries() {
    let file = block(b"text");
    let missing = block(b"lost");
    let map = block_with_codec(ipld::DAG_CBOR, &[0xa0]);
    let root = directory(&[(b"a\xff", file.cid), (b"b", missing.cid), (b"c", map.cid)]);
    let blocks = [&root, &file, &map];
    let entries: Vec<_> = request(&blocks, b"")
        .list(0)
        .await
        .unwrap()
        .try_collect()
        .await
        .unwrap();
    let listed: Vec<_> = entries
        .iter()
        .map(|entry| (entry.segment.as_str(), entry.kind, entry.size))
        .collect();
    assert_eq!(
        listed,
        [
            ("a%FF", FileKind::File, 4),
            ("b", FileKind::Unknown, 0),
            ("c", FileKind::Other, 1)
        ]
    );

    let middle = ContentFormat::File {
        offset: 1,
        length: Some(2),
    };
    assert_eq!(
        read(request(&blocks, b"a\xff"), middle.clone())
            .await
            .unwrap(),
        b"ex"
    );
    for (path, code) in [
        ("", Code::BadRequest),
        ("b", Code::NotFound),
        ("x", Code::NoPath),
    ] {
        assert_eq!(
            read(request(&blocks, path.as_bytes()), middle.clone())
                .await
                .unwrap_err()
                .code,
            code,
            "{path}"
        );
    }
    assert_eq!(
        read(request(&blocks, b""), ContentFormat::Car)
            .await
            .unwrap_err()
            .code,
        Code::NotFound
    );
}

#[tokio::test]
async fn file_shorter_than_declared_fails() {
    let file = block_with_codec(ipld::DAG_PB, b"\x0a\x0c\x08\x02\x12\x05hello\x18\xe8\x07");
    let refusal = read(
        request(&[&file], b""),
        ContentFormat::File {
            offset: 0,
            length: None,
        },
    )
    .await;
    assert!(
        refusal
            .unwrap_err()
            .message
            .contains("has 5 bytes, but is declared with 1000")
    );
}

#[tokio::test]
async fn file_longer_than_declared_fails_before_its_last_byte() {
    for size in 0..5 {
        let node = [&b"\x0a\x0b\x08\x02\x12\x05hello\x18"[..], &[size]].concat();
        let file = block_with_codec(ipld::DAG_PB, &node);
        let whole = ContentFormat::File {
            offset: 0,
            length: None,
        };
        let mut pieces = request(&[&file], b"").read(whole).await.unwrap();
        let refusal = pieces.try_next().await.unwrap_err();
        assert!(
            refusal.message.contains("has 5 bytes, but is declared"),
            "{size}: {}",
            refusal.message
        );
    }
}

#[tokio::test]
async fn car_has_each_block_once_or_the_listed_blocks() {
    let one = block(b"one");
    let two = block(b"two");
    let root = directory(&[(b"a", one.cid), (b"b", two.cid), (b"c", one.cid)]);
    let car = |blocks: &[&Block]| {
        let sections = blocks
            .iter()
            .map(|block| car::section(&block.cid.to_bytes(), &block.data));
        [car::section(&ipld::car::header(&[root.cid]), &[])]
            .into_iter()
            .chain(sections)
            .collect::<Vec<_>>()
            .concat()
    };
    let blocks = [&root, &one, &two];
    assert_eq!(
        read(request(&blocks, b""), ContentFormat::Car)
            .await
            .unwrap(),
        car(&blocks)
    );
    assert_eq!(
        read(request(&blocks, b""), ContentFormat::Blocks(vec![two.cid]))
            .await
            .unwrap(),
        car(&[&two])
    );
}
