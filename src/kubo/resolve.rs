//! The `resolve` command.

use cluster_types::byte_text::query_escape;
use cluster_types::go::path::{ContentPath, InvalidPath};
use cluster_types::go::quote::quote;
use cluster_types::{Cid, parse_cid};
use tracing::error;

use super::json::{self, Text};
use super::{Client, Error};

json::object! {
    /// The response of `resolve`.
    ResolveReply {
        path: Text<'a> = "Path",
    }
}

impl Client {
    /// Resolves an IPFS or IPNS path, and returns the root CID of the resolved path.
    pub async fn resolve(&self, path: &str) -> Result<Cid, Error> {
        let below_ipfs = format!("/ipfs/{path}");
        let parsed = parse(path)
            .or_else(|_| parse(&below_ipfs))
            .map_err(|cause| {
                error!(target: "ipfshttp", routine = true, "could not parse path: {cause}");
                Error::Argument(cause.to_string())
            })?;
        if let Some(root) = parsed.root
            && parsed.segments.len() == 2
        {
            return Ok(root);
        }

        let request = format!("resolve?arg={}", query_escape(&parsed.to_string()));
        let body = self.request(&request).await?;
        let reply: ResolveReply<'_> = json::document(&body).inspect_err(
            |cause| error!(target: "ipfshttp", "could not unmarshal response: {cause}"),
        )?;

        let resolved = parse(&reply.path.0).map_err(|cause| {
            error!(target: "ipfshttp", "invalid path in response: {cause}");
            Error::reply(cause)
        })?;
        resolved.root.ok_or_else(|| {
            let text = format!(
                "invalid path {}: path was expected to be immutable",
                quote(&resolved.to_string())
            );
            error!(target: "ipfshttp", "resolved path is mutable: {text}");
            Error::Reply(text)
        })
    }
}

fn parse(text: &str) -> Result<ContentPath<'_, Cid>, InvalidPath> {
    ContentPath::parse(text, parse_cid).map_err(InvalidPath)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "bafkreic5vdzd33hts6yt6t2vw35yuymtmi4l7yeo3hmqcezjoty35tgelq";

    #[test]
    fn path_parsing_matches_boxo() {
        let text = format!("/ipfs//{CID}/./a/../b c/");
        let path = parse(&text).unwrap();
        assert_eq!(
            (path.to_string(), path.segments.len()),
            (format!("/ipfs/{CID}/b c/"), 3)
        );
        assert_eq!(parse(&format!("/ipld/{CID}/")).unwrap().segments.len(), 2);
        assert!(parse("/ipns/docs.ipfs.tech/x").unwrap().root.is_none());
        for (text, expected) in [
            (
                "",
                "invalid path \"\": path does not have enough components",
            ),
            (
                "/ipfs/",
                "invalid path \"/ipfs/\": path does not have enough components",
            ),
            (
                "/http/a",
                "invalid path \"/http/a\": unknown namespace: \"http\"",
            ),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), expected);
        }
    }
}
