//! Tells members with one name apart in reports, such as a reinstalled machine and its old self.

use std::collections::HashMap;

use cluster_client::RestClient;
use cluster_types::PeerId;
use cluster_types::values::names_in_pings;

/// Number of characters at the end of a peer ID that are shown, as in the peer's messages.
const SHORT_ID_CHARS: usize = 6;

/// The names of the members, online or not.
#[derive(Default)]
pub(crate) struct Namesakes(HashMap<PeerId, String>);

impl Namesakes {
    /// Fetches the names. A report does without them if that fails.
    pub(crate) async fn fetch(client: &RestClient) -> Self {
        let (pings, offline) = tokio::join!(client.metrics("ping"), client.missing_peers());
        let pings = pings.ok().flatten().unwrap_or_default();
        let offline = offline.into_iter().flatten();
        let offline = offline.map(|peer| (peer.id, peer.peername));
        Self(names_in_pings(&pings).chain(offline).collect())
    }

    /// Appends the end of a peer's ID to its name, if another member has that name.
    pub(crate) fn tell_apart(&self, peer: &PeerId, name: &mut String) {
        let is_namesake = |(other, its_name): (&PeerId, &String)| other != peer && its_name == name;
        if !name.is_empty() && self.0.iter().any(is_namesake) {
            let id = peer.to_string();
            let end = &id[id.len().saturating_sub(SHORT_ID_CHARS)..];
            *name = format!("{name} …{end}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shared_name_gets_a_short_id() {
        let [old, new, other] = std::array::from_fn(|_| PeerId::random());
        let names = [(old, "nas"), (new, "nas"), (other, "pi")];
        let namesakes = Namesakes(names.map(|(id, name)| (id, name.to_owned())).into());

        let [old_name, _, other_name] = names.map(|(id, name)| {
            let mut name = name.to_owned();
            namesakes.tell_apart(&id, &mut name);
            name
        });
        let end = old_name.strip_prefix("nas …").unwrap();
        assert!(end.len() == SHORT_ID_CHARS && old.to_string().ends_with(end));
        assert_eq!(other_name, "pi");
    }
}
