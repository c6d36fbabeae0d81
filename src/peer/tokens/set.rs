//! The set of tokens, as a state-based CRDT. It reads no clock and no disk.
//!
//! A record never changes, except that it becomes revoked or its unknown creator, names or
//! shared path become known, or its share or its quota gets a greater state. None of that is ever
//! undone. Merging is therefore commutative and idempotent, and peers converge in whatever order
//! they exchange their sets.

use std::collections::BTreeMap;

use cluster_types::go::time::{Duration, Time};
use cluster_types::{
    TOKEN_PREFIX, Token, TokenRequest, check_publishable_names, check_token_name, token_id_of,
};
use sha2::{Digest as _, Sha256};
use wire::tokens::Record;

/// Stands for the scope `own` in the list of names of a token's record. It is not a valid name.
pub(super) const OWN: &str = "(own)";

/// The end of the secret of a token with the scope `own`. It is not hexadecimal, as a list of names
/// is.
const OWN_SUFFIX: &str = "own";

/// The end of the secret of a share. It is not hexadecimal either.
const SHARE_SUFFIX: &str = "link";

/// Stands for a sign-in link in the list of names of a token's record.
pub(super) const SIGN_IN: &str = "(sign-in)";

/// In the secret of a sign-in link, this precedes the ID of the token whose access it gives.
const SIGN_IN_MARK: &str = "for";

/// Maximum length of the path of a share.
pub(crate) const MAX_SHARE_BYTES: usize = 600;

/// Number of records at which creating a token is refused. Revoked tokens count until they expire.
pub(super) const MAX_TOKENS: usize = 10_000;
/// Maximum number of records after a merge. It exceeds `MAX_TOKENS` because peers can create tokens
/// concurrently.
pub(super) const MAX_MERGED: usize = 2 * MAX_TOKENS;
/// How long an expired token is still listed. The period also allows for clock skew between peers.
const RETENTION: Duration = Duration::from_hours(7 * 24);

/// Maximum length of `created_by`. It keeps a record within its share of a message, which is 512
/// bytes.
const MAX_CREATOR_BYTES: usize = 72;

const ID_BYTES: usize = 8;
const SECRET_BYTES: usize = 32;

/// Token records by token id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TokenSet(BTreeMap<String, Record>);

/// Creates a token record and its secret from random bytes.
pub(super) fn issue(
    request: &TokenRequest,
    publish: &[String],
    creator: &str,
    random: [u8; ID_BYTES + SECRET_BYTES],
    now: Time,
) -> (Record, String) {
    let (id, key) = random.split_at(ID_BYTES);
    let id = hex::encode(id);
    let mut secret = format!("{TOKEN_PREFIX}{id}_{}", hex::encode(key));
    if publish == [OWN] {
        secret = format!("{secret}_{OWN_SUFFIX}");
    } else if !publish.is_empty() {
        secret = format!("{secret}_{}", hex::encode(publish.join(",")));
    }

    let token = Token {
        id,
        name: request.name.clone(),
        scope: request.scope,
        created_at: now.truncate_to_secs(),
        expires_at: request.expire_in.map(|lifetime| now.add(lifetime)),
        revoked_at: None,
    };

    let record = Record {
        token,
        sha256: hash(&secret),
        created_by: creator.to_owned(),
        publish: publish.to_vec(),
        share: String::new(),
        link: None,
        place: None,
        quota: None,
    };
    (record, secret)
}

/// Turns a new token without limits into a share of `path`.
pub(super) fn into_share((record, secret): (Record, String), path: String) -> (Record, String) {
    let secret = format!("{secret}_{SHARE_SUFFIX}");
    let record = Record {
        sha256: hash(&secret),
        share: path,
        ..record
    };
    (record, secret)
}

/// Turns a new token without limits into a sign-in link for the token with the ID `token_id`.
pub(super) fn into_sign_in((record, secret): (Record, String), token_id: &str) -> (Record, String) {
    let secret = format!("{secret}_{SIGN_IN_MARK}{token_id}");
    let record = Record {
        sha256: hash(&secret),
        publish: vec![SIGN_IN.to_owned()],
        ..record
    };
    (record, secret)
}

/// Returns the ID of the token whose access a secret gives, if it is that of a sign-in link.
pub(super) fn signs_in_as(secret: &str) -> Option<&str> {
    encoded_names(secret)?.strip_prefix(SIGN_IN_MARK)
}

/// Returns whether a secret is that of a share. The hash covers that too.
pub(super) fn is_share(secret: &str) -> bool {
    encoded_names(secret) == Some(SHARE_SUFFIX)
}

/// Returns whether the token of a verified secret has the scope `own`. The hash covers that too.
pub fn is_own_only(secret: &str) -> bool {
    encoded_names(secret) == Some(OWN_SUFFIX)
}

/// Returns the names that the token of a verified secret is limited to publishing. The hash covers
/// them, so the holder can neither change nor drop them.
pub fn publishable_names(secret: &str) -> Vec<String> {
    let names = match encoded_names(secret) {
        None | Some(OWN_SUFFIX) => return Vec::new(),
        Some(encoded) => hex::decode(encoded).unwrap_or_default(),
    };
    String::from_utf8_lossy(&names)
        .split(',')
        .map(str::to_owned)
        .collect()
}

fn encoded_names(secret: &str) -> Option<&str> {
    secret.strip_prefix(TOKEN_PREFIX)?.splitn(3, '_').nth(2)
}

/// Shortens a creator's name, and replaces the characters that JSON or a terminal would need to
/// escape.
fn plain_creator(creator: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.:@+ ".contains(c);
    let chars = creator
        .char_indices()
        .take_while(|(at, c)| at + c.len_utf8() <= MAX_CREATOR_BYTES);
    chars
        .map(|(_, c)| if is_plain(c) { c } else { '_' })
        .collect()
}

/// Hashes a secret. A secret has 256 random bits, so a fast hash without a salt cannot be reversed.
///
/// The stored hashes of limited tokens have a prefix for each kind.
fn hash(secret: &str) -> String {
    let domain = match encoded_names(secret) {
        Some(OWN_SUFFIX) => "own:",
        Some(SHARE_SUFFIX) => "link:",
        Some(_) if signs_in_as(secret).is_some() => "sign-in:",
        Some(_) => "publish:",
        None => "",
    };
    hex::encode(
        Sha256::new()
            .chain_update(domain)
            .chain_update(secret)
            .finalize(),
    )
}

/// Returns whether a token has expired long ago. A quota belongs to the name, so its record stays.
fn is_obsolete(record: &Record, now: Time) -> bool {
    let expires_at = record.token.expires_at;
    record.quota.is_none() && expires_at.is_some_and(|at| at.add(RETENTION) < now)
}

fn is_well_formed(Record { token, sha256, .. }: &Record) -> bool {
    let is_hex =
        |text: &str, n_bytes: usize| hex::decode(text).is_ok_and(|bytes| bytes.len() == n_bytes);
    is_hex(&token.id, ID_BYTES) && is_hex(sha256, 32) && check_token_name(&token.name).is_ok()
}

/// Adds to a record what another version of it knows. The earlier revocation wins. Returns whether
/// the record has changed.
fn merge_record(existing: &mut Record, other: Record) -> bool {
    let learns_creator = existing.created_by.is_empty() && !other.created_by.is_empty();
    if learns_creator {
        existing.created_by = other.created_by;
    }

    let learns_names = existing.publish.is_empty() && !other.publish.is_empty();
    if learns_names {
        existing.publish = other.publish;
    }

    let learns_share = existing.share.is_empty() && !other.share.is_empty();
    if learns_share {
        existing.share = other.share;
    }

    let learns_state = other.link > existing.link;
    if learns_state {
        existing.link = other.link;
    }

    let learns_place = other.place > existing.place;
    if learns_place {
        existing.place = other.place;
    }

    let learns_quota = other.quota > existing.quota;
    if learns_quota {
        existing.quota = other.quota;
    }

    let before = existing.token.revoked_at;
    let revoked_at = before.into_iter().chain(other.token.revoked_at).min();
    existing.token.revoked_at = revoked_at;

    let learns_origin = learns_creator || learns_names || learns_share;
    learns_origin || learns_state || learns_place || learns_quota || revoked_at != before
}

impl TokenSet {
    pub(super) fn records(&self) -> impl ExactSizeIterator<Item = &Record> {
        self.0.values()
    }

    pub(super) fn get(&self, id: &str) -> Option<&Token> {
        self.0.get(id).map(|record| &record.token)
    }

    pub(super) fn record(&self, id: &str) -> Option<&Record> {
        self.0.get(id)
    }

    /// Looks up a token by its secret, even if it is revoked or expired. Only hashes are compared,
    /// so timing reveals nothing about the secret.
    pub(super) fn find(&self, secret: &str) -> Option<&Token> {
        self.0
            .get(token_id_of(secret)?)
            .filter(|record| record.sha256 == hash(secret))
            .map(|record| &record.token)
    }

    /// Merges records into the set, and returns those that have changed.
    pub(super) fn merge(&mut self, records: Vec<Record>, now: Time) -> Vec<Record> {
        let mut changed = Vec::new();
        for mut record in records {
            if !is_well_formed(&record) || is_obsolete(&record, now) {
                continue;
            }

            record.created_by = plain_creator(&record.created_by);
            let is_mark = record.publish == [OWN] || record.publish == [SIGN_IN];
            if !is_mark && check_publishable_names(&record.publish).is_err() {
                record.publish.clear();
            }
            if record.share.len() > MAX_SHARE_BYTES {
                record.share.clear();
            }

            if let Some(existing) = self.0.get_mut(&record.token.id) {
                let has_changed = merge_record(existing, record);
                if has_changed {
                    changed.push(existing.clone());
                }
            } else if self.0.len() < MAX_MERGED {
                self.0.insert(record.token.id.clone(), record.clone());
                changed.push(record);
            }
        }
        changed
    }

    /// Removes the records that expired long ago, and returns their ids.
    pub(super) fn prune(&mut self, now: Time) -> Vec<String> {
        self.0
            .extract_if(.., |_, record| is_obsolete(record, now))
            .map(|(id, _)| id)
            .collect()
    }

    /// Returns a hash that is equal for sets with the same tokens, revocations, shares and quotas.
    pub(super) fn digest(&self) -> String {
        let mut digest = Sha256::new();
        for record in self.records() {
            let token = &record.token;
            digest.update(&token.id);
            digest.update(token.revoked_at.map_or(0, Time::unix).to_be_bytes());
            if let Some(state) = &record.link {
                digest.update(cluster_types::go::json::to_vec(state));
            }
            if let Some(place) = &record.place {
                digest.update(cluster_types::go::json::to_vec(place));
            }
            if let Some(quota) = &record.quota {
                digest.update(cluster_types::go::json::to_vec(quota));
            }
        }
        hex::encode(digest.finalize())
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IteratorRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const NOW: Time = Time::from_unix(1_800_000_000, 0);

    fn issued(rng: &mut StdRng, expire_in: &str) -> (Record, String) {
        issue(
            &TokenRequest::parse("ci", "add", expire_in).unwrap(),
            &[],
            "user:admin",
            std::array::from_fn(|_| rng.random()),
            NOW,
        )
    }

    fn revoked(mut record: Record, at: Time) -> Record {
        record.token.revoked_at = Some(at);
        record
    }

    #[test]
    fn share_is_no_token_without_its_suffix_or_on_an_earlier_release() {
        let plain = issued(&mut StdRng::seed_from_u64(1), "7d");
        let (record, secret) = into_share(plain.clone(), "bafkqaaa".into());
        let mut set = TokenSet::default();
        set.merge(vec![record.clone()], NOW);

        assert!(set.find(&secret).is_some() && is_share(&secret));
        assert_eq!(set.find(&plain.1), None);
        for earlier_domain in ["", "publish:", "own:"] {
            let earlier_hash = Sha256::digest(format!("{earlier_domain}{secret}"));
            assert_ne!(hex::encode(earlier_hash), record.sha256);
        }
    }

    #[test]
    fn moved_share_is_closed_to_release_0_4_and_survives_its_copy() {
        use wire::tokens::{NameMark, ShareEnding};

        use crate::tokens::share::Share;

        let plain = issued(&mut StdRng::seed_from_u64(1), "7d");
        let (mut record, _) = into_share(plain, "docs/a".into());
        let mut share = Share::of(&record).unwrap();
        share.move_to("docs", NameMark::default(), vec![b"b".to_vec()]);
        share.set_ending(None);
        assert!(share.store_in(&mut record));
        let copy = Record {
            place: None,
            ..record.clone()
        };
        let ending = Share::of(&copy).unwrap().ending().cloned();
        assert_eq!(ending, Some(ShareEnding::Final));

        for records in [[record.clone(), copy.clone()], [copy, record]] {
            let mut set = TokenSet::default();
            set.merge(records.to_vec(), NOW);

            let merged = set.records().find_map(Share::of).unwrap();
            assert_eq!(merged.ending(), None);
            assert_eq!(merged.path, [b"b"]);
        }
    }

    #[test]
    fn only_the_exact_secret_finds_its_token() {
        let (record, secret) = issued(&mut StdRng::seed_from_u64(1), "");
        let mut set = TokenSet::default();
        set.merge(vec![record.clone()], NOW);
        assert_eq!(set.find(&secret), Some(&record.token));
        let with_hash = format!("{TOKEN_PREFIX}{}_{}", record.token.id, record.sha256);
        for wrong in [
            &secret[..secret.len() - 1],
            &format!("{secret}0"),
            &with_hash,
            TOKEN_PREFIX,
            "",
        ] {
            assert_eq!(set.find(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn limit_of_a_publish_token_cannot_be_changed() {
        let request = TokenRequest::parse("ci", "read", "").unwrap();
        let names = ["docs".into(), "a_b".into()];
        let (record, secret) = issue(&request, &names, "", [7; ID_BYTES + SECRET_BYTES], NOW);
        assert_ne!(record.sha256, hex::encode(Sha256::digest(&secret)));
        let mut set = TokenSet::default();
        // An earlier release has stored the record without the names.
        set.merge(
            vec![Record {
                publish: Vec::new(),
                ..record.clone()
            }],
            NOW,
        );
        assert_eq!(
            (set.find(&secret), &publishable_names(&secret)[..]),
            (Some(&record.token), &names[..])
        );
        let unlimited = secret.rsplit_once('_').unwrap().0;
        for wrong in [
            unlimited,
            &format!("{unlimited}_"),
            &format!("{unlimited}_{}", hex::encode("blog")),
        ] {
            assert_eq!(set.find(wrong), None, "{wrong}");
        }
        assert_eq!(set.merge(vec![record], NOW)[0].publish, names);
    }

    #[test]
    fn existing_token_can_be_revoked_but_not_changed_or_revived() {
        let (record, secret) = issued(&mut StdRng::seed_from_u64(2), "");
        let mut set = TokenSet::default();
        set.merge(vec![record.clone()], NOW);
        let mut widened = record.clone();
        widened.token.scope = cluster_types::Scope::Admin;
        assert_eq!(set.merge(vec![widened], NOW), []);
        assert_eq!(set.merge(vec![revoked(record.clone(), NOW)], NOW).len(), 1);
        assert_eq!(set.merge(vec![record], NOW), []);
        assert_eq!(set.find(&secret).unwrap().state(NOW), "revoked");
    }

    #[test]
    fn creator_that_an_earlier_release_dropped_is_filled_in_but_never_replaced() {
        let (record, _) = issued(&mut StdRng::seed_from_u64(4), "");
        let by = |creator: &str| Record {
            created_by: creator.to_owned(),
            ..record.clone()
        };
        let mut set = TokenSet::default();
        set.merge(vec![by("")], NOW);
        let learned = set.merge(vec![by(&format!("user:a\n{}", "ü".repeat(100)))], NOW);
        assert_eq!(learned[0].created_by, format!("user:a_{}", "ü".repeat(32)));
        assert_eq!(set.merge(vec![by(""), by("user:other")], NOW), []);
    }

    #[test]
    fn long_expired_and_malformed_records_are_not_kept() {
        let (record, _) = issued(&mut StdRng::seed_from_u64(3), "1h");
        let mut set = TokenSet::default();
        let mut malformed = record.clone();
        malformed.token.name = "a\nb".into();
        assert_eq!(set.merge(vec![malformed], NOW), []);
        set.merge(vec![record.clone()], NOW);
        assert!(set.prune(NOW.add(RETENTION)).is_empty());
        let later = NOW.add(RETENTION).add(Duration::from_hours(2));
        assert_eq!(set.prune(later), std::slice::from_ref(&record.token.id));
        assert_eq!(set.merge(vec![record], later), []);
    }

    #[test]
    fn peers_converge_and_no_revocation_is_lost() {
        for seed in 0..100 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut sets = vec![TokenSet::default(); 4];
            let mut revoked_ids = Vec::new();
            for step in 0..60 {
                let at = rng.random_range(0..4);
                let other = rng.random_range(0..4);
                let records: Vec<Record> = match rng.random_range(0..3) {
                    0 => vec![issued(&mut rng, "").0],
                    1 => {
                        let chosen = sets[at].records().choose(&mut rng).cloned();
                        revoked_ids.extend(chosen.iter().map(|record| record.token.id.clone()));
                        chosen
                            .map(|record| revoked(record, NOW.add(Duration::from_secs(60 - step))))
                            .into_iter()
                            .collect()
                    }
                    _ => sets[other].records().cloned().collect(),
                };
                sets[at].merge(records, NOW);
            }
            for (from, to) in [(0, 1), (1, 2), (2, 3), (3, 2), (2, 1), (1, 0)] {
                let records = sets[from].records().cloned().collect();
                sets[to].merge(records, NOW);
            }
            assert!(
                sets.iter()
                    .all(|set| *set == sets[0] && set.digest() == sets[0].digest()),
                "seed {seed}"
            );
            assert!(
                revoked_ids
                    .iter()
                    .all(|id| !sets[0].get(id).unwrap().is_active(NOW)),
                "seed {seed}"
            );
        }
    }
}
