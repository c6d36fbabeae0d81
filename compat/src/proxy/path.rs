//! Parsing of arguments that are CIDs or content paths. Go: `pathOrCidPath` in
//! `api/ipfsproxy/ipfsproxy.go`.

use cluster_types::go::path::{InvalidPath, from_uri, parse_below_ipfs};
use cluster_types::parse_cid;

/// Parses `text` as a content path or URI, or else with `/ipfs/` prepended. If both fail, returns
/// the first error.
pub(super) fn parse(text: &str) -> Result<String, InvalidPath> {
    parse_below_ipfs(&from_uri(text), true, parse_cid)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

    #[test]
    fn cids_and_paths_are_accepted() {
        for (text, path) in [
            (CID.to_string(), format!("/ipfs/{CID}")),
            (format!("/{CID}"), format!("/ipfs/{CID}")),
            (format!("/ipfs/{CID}/"), format!("/ipfs/{CID}/")),
            (format!("/ipld/{CID}"), format!("/ipld/{CID}")),
            (format!("{CID}/a//b"), format!("/ipfs/{CID}/a/b")),
            (format!("ipfs://{CID}/a%20b"), format!("/ipfs/{CID}/a%20b")),
            (format!("IPFS:{CID}"), format!("/ipfs/{CID}")),
            (format!("{CID}/ipfs:a"), format!("/ipfs/{CID}/ipfs:a")),
            (
                "ipNs://Example.org/x/".to_string(),
                "/ipns/Example.org/x/".to_string(),
            ),
            (
                "/ipns/docs.ipfs.tech/x".to_string(),
                "/ipns/docs.ipfs.tech/x".to_string(),
            ),
        ] {
            assert_eq!(parse(&text), Ok(path));
        }
    }

    #[test]
    fn invalid_path_errors_match_go() {
        let too_short = "path does not have enough components";
        assert_eq!(
            parse("").unwrap_err().to_string(),
            format!("invalid path \"\": {too_short}")
        );
        assert_eq!(
            parse("foo").unwrap_err().to_string(),
            format!("invalid path \"foo\": {too_short}")
        );
        assert_eq!(
            parse(&format!("ipfs/{CID}")).unwrap_err().to_string(),
            format!("invalid path \"ipfs/{CID}\": {too_short}")
        );
        assert_eq!(
            parse(&format!("http://{CID}")).unwrap_err().to_string(),
            format!("invalid path \"http://{CID}\": {too_short}")
        );
        assert_eq!(
            parse("/foo/bar").unwrap_err().to_string(),
            "invalid path \"/foo/bar\": unknown namespace: \"foo\""
        );
        let error = parse("/ipfs/foo").unwrap_err().to_string();
        assert!(
            error.starts_with("invalid path \"/ipfs/foo\": invalid cid: "),
            "{error}"
        );
        assert_eq!(
            parse("<b>&\"").unwrap_err().to_string(),
            format!("invalid path \"<b>&\\\"\": {too_short}")
        );
    }
}
