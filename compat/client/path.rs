//! Parsing of IPFS paths, compatible with boxo's `path.NewPath`.

use cluster_types::go::path::{InvalidPath, parse_below_ipfs};
use cluster_types::parse_cid;

/// Converts a CID or an IPFS path to the path form that the API expects. As in Go, the error
/// message always quotes the argument with `/ipfs/` prepended.
pub fn parse_path(argument: &str) -> Result<String, InvalidPath> {
    parse_below_ipfs(argument, false, parse_cid)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

    #[test]
    fn cids_and_paths_are_accepted() {
        assert_eq!(parse_path(CID).unwrap(), format!("/ipfs/{CID}"));
        assert_eq!(
            parse_path(&format!("/ipld/{CID}/a//b/")).unwrap(),
            format!("/ipld/{CID}/a/b/")
        );
        assert_eq!(
            parse_path(&format!("{CID}/a")).unwrap(),
            format!("/ipfs/{CID}/a")
        );
        assert_eq!(
            parse_path("/ipns/example.org").unwrap(),
            "/ipns/example.org"
        );
    }

    /// The expected error messages were recorded from ipfs-cluster 1.1.6, in
    /// `ctl-bad-arguments.json`.
    #[test]
    fn errors_quote_argument_with_ipfs_prefix() {
        for (argument, error) in [
            (
                "",
                r#"invalid path "/ipfs/": path does not have enough components"#,
            ),
            ("x", r#"invalid path "/ipfs/x": invalid cid: cid too short"#),
            (
                "/ipfs/",
                r#"invalid path "/ipfs//ipfs/": invalid cid: selected encoding not supported"#,
            ),
            (
                "/ipfs/x",
                r#"invalid path "/ipfs//ipfs/x": invalid cid: selected encoding not supported"#,
            ),
        ] {
            assert_eq!(parse_path(argument).unwrap_err().to_string(), error);
        }
    }
}
