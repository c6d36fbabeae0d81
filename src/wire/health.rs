//! The reply of `Cluster.Health`, a peer's report about itself for the health summary. Only Rust peers have this call.

use cluster_compat::types::{Cid, IpfsRepoStat};

use super::Error;
use super::msgpack::{Reader, Writer};

const KEYS: [&str; 9] = ["n", "b", "d", "u", "t", "x", "f", "e", "p"];

/// Maximum number of CIDs in each list of a report.
pub const MAX_LISTED: usize = 1000;

/// Maximum number of characters in each text of a decoded report.
const MAX_TEXT_CHARS: usize = 300;

/// What only a peer itself knows about its health.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Name of the peer.
    pub name: String,
    /// The peer's program, version and commit.
    pub build: String,
    /// The reason why the IPFS daemon did not report its size. Empty if it did.
    pub daemon_error: String,
    /// The size of the IPFS repository, unless `daemon_error` is set.
    pub repo: IpfsRepoStat,
    /// Number of pins and unpins that have failed and have not succeeded since.
    pub n_failing: u64,
    /// The CIDs of up to [`MAX_LISTED`] failing operations.
    pub failing: Vec<Cid>,
    /// The error of the most recent of the listed failures.
    pub last_error: String,
    /// Up to [`MAX_LISTED`] pins that are queued or being fetched.
    pub pending: Vec<Cid>,
}

/// Encodes the reply of `Cluster.Health`.
pub fn encode(report: &Report) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.text("n", &report.name);
        record.text("b", &report.build);
        record.text("d", &report.daemon_error);
        record.uint("u", report.repo.repo_size);
        record.uint("t", report.repo.storage_max);
        record.uint("x", report.n_failing);
        record.text("e", &report.last_error);
        for (key, cids) in [("f", &report.failing), ("p", &report.pending)] {
            let list = record.field(key);
            list.list(cids.len());
            cids.iter().for_each(|cid| list.cid(cid));
        }
        record.end();
    })
}

/// Decodes the reply of `Cluster.Health`. Long lists and texts are truncated.
pub fn decode(data: &[u8]) -> Result<Report, Error> {
    let mut report = Report::default();
    Reader::new(data).record(&KEYS, |r, index| {
        match KEYS[index] {
            "n" => report.name = read_text(r)?,
            "b" => report.build = read_text(r)?,
            "d" => report.daemon_error = read_text(r)?,
            "u" => report.repo.repo_size = r.uint()?,
            "t" => report.repo.storage_max = r.uint()?,
            "x" => report.n_failing = r.uint()?,
            "f" => report.failing = read_cids(r)?,
            "e" => report.last_error = read_text(r)?,
            _ => report.pending = read_cids(r)?,
        }
        Ok(())
    })?;
    Ok(report)
}

fn read_text(reader: &mut Reader<'_>) -> Result<String, Error> {
    Ok(reader.text()?.chars().take(MAX_TEXT_CHARS).collect())
}

fn read_cids(reader: &mut Reader<'_>) -> Result<Vec<Cid>, Error> {
    let mut cids = Vec::new();
    reader.list(|r| {
        let cid = r.cid()?.ok_or(Error::RowWithoutCid)?;
        if cids.len() < MAX_LISTED {
            cids.push(cid);
        }
        Ok(())
    })?;
    Ok(cids)
}

#[cfg(test)]
mod tests {
    use cluster_compat::types::parse_cid;

    use super::*;

    #[test]
    fn reports_survive_a_round_trip_and_long_lists_are_truncated() {
        let cid = parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN").unwrap();
        let report = Report {
            name: "a".into(),
            build: "b".into(),
            daemon_error: "refused".into(),
            repo: IpfsRepoStat { repo_size: 1, storage_max: u64::MAX },
            n_failing: 7,
            failing: vec![cid],
            last_error: "no space".into(),
            pending: vec![cid; MAX_LISTED],
        };
        assert_eq!(decode(&encode(&Report::default())).unwrap(), Report::default());
        let long = Report { pending: vec![cid; MAX_LISTED + 1], ..report.clone() };
        assert_eq!(decode(&encode(&long)).unwrap(), report);
    }
}
