//! `api.ipfsproxy.authorizations`: secrets and the paths that each may access, in the format of
//! Kubo's `API.Authorizations`.

use std::collections::BTreeMap;

use super::json::{Json, Kind, Writer};
use super::section::{Env, Key};
use super::value::{Value, mismatch, read_env_json};
use super::{ApiAuth, Error};

/// Named secrets for the IPFS proxy, each with the path prefixes it may access. `Debug` output
/// hides the secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Authorizations(BTreeMap<String, Entry>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Entry {
    secret: ApiAuth,
    allowed_paths: Vec<String>,
}

impl Authorizations {
    /// Returns the names of the entries.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Returns the name, `Authorization` header value and allowed path prefixes of each entry.
    #[doc(hidden)]
    pub fn entries(&self) -> impl Iterator<Item = (&str, String, &[String])> {
        self.0.iter().filter_map(|(name, entry)| {
            Some((
                name.as_str(),
                entry.secret.header()?,
                entry.allowed_paths.as_slice(),
            ))
        })
    }

    /// Rejects entries that Kubo would silently ignore, or that could never match a request.
    pub(super) fn check(&self) -> Result<(), Error> {
        let mut names_by_header = BTreeMap::new();
        for (name, entry) in &self.0 {
            let key = format!("ipfsproxy.authorizations.{name}");
            let invalid = |reason: Error| Err(Error::within(&key, reason));

            let header = entry.secret.header().unwrap_or_default();
            let is_supported = match header.split_once(' ') {
                Some(("Bearer" | "Basic", secret)) => !secret.is_empty(),
                _ => false,
            };
            if !is_supported {
                let rule = "must be bearer:TOKEN, basic:USER:PASSWORD or a token without a colon";
                return invalid(Error::invalid("AuthSecret", rule));
            }

            if let Some(other) = names_by_header.insert(header, name) {
                return Err(Error::within(
                    &key,
                    format!("it has the same AuthSecret as {other}"),
                ));
            }

            if let Some(path) = entry
                .allowed_paths
                .iter()
                .find(|path| !path.starts_with('/'))
            {
                let rule = "must begin with a slash, as in /api/v0/add";
                return invalid(Error::InvalidValue("the path", format!("{path:?}"), rule));
            }
        }
        Ok(())
    }
}

impl Value for Authorizations {
    fn read(&mut self, json: &Json<'_>, table: &str, path: &str) -> Result<(), Error> {
        self.0.clear();
        let entries = match &json.kind {
            Kind::Object(entries) => entries,
            Kind::Null => return Ok(()),
            other => return Err(mismatch(other, path, "map[string]*RPCAuthScope")),
        };

        for (name, value) in entries {
            let path = format!("{path}.{name}");
            let Kind::Object(keys) = &value.kind else {
                return Err(mismatch(&value.kind, &path, "RPCAuthScope"));
            };

            let mut entry = Entry::default();
            for (key, value) in keys {
                let normalized = key.replace('_', "").to_ascii_lowercase();
                let slot: &mut dyn Value = match normalized.as_str() {
                    "authsecret" => &mut entry.secret.0,
                    "allowedpaths" => &mut entry.allowed_paths,
                    _ => {
                        return Err(Error::UnknownKey(
                            path,
                            key.clone(),
                            "AuthSecret",
                            "AllowedPaths",
                        ));
                    }
                };
                slot.read(value, table, &format!("{path}.{key}"))?;
            }
            self.0.insert(name.clone(), entry);
        }
        Ok(())
    }

    fn read_env(&mut self, name: &str, _key: &Key, env: &Env) -> Result<(), Error> {
        read_env_json(self, name, env)
    }

    fn write(&mut self, out: &mut Writer, display: bool) {
        out.open('{');
        for (name, entry) in &mut self.0 {
            out.key(name);
            out.open('{');
            out.key("AuthSecret");
            out.string(&entry.secret.0);
            out.key("AllowedPaths");
            entry.allowed_paths.write(out, display);
            out.close('}');
        }
        out.close('}');
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Authorizations, Error> {
        let env: Env = [("A".to_owned(), text.to_owned())].into_iter().collect();
        let mut parsed = Authorizations::default();
        parsed.read_env("A", &Key::new("", ""), &env)?;
        parsed.check().map(|()| parsed)
    }

    #[test]
    fn entries_are_written_as_they_were_read_and_never_printed() {
        let mut parsed =
            parse(r#"{"ci": {"AuthSecret": "basic:u:hunter2", "allowed_paths": ["/api/v0/add"]}}"#)
                .unwrap();
        assert!(!format!("{parsed:?}").contains("hunter2"));
        let mut out = Writer::new("");
        parsed.write(&mut out, false);
        assert_eq!(parse(&out.finish()).unwrap(), parsed);
    }

    #[test]
    fn entries_that_would_not_work_are_refused_by_name() {
        for entry in [
            r#"{"AllowedPaths": ["/api/v0"]}"#,
            r#"{"AuthSecret": "bearer:"}"#,
            r#"{"AuthSecret": "digest:x"}"#,
            r#"{"AuthSecret": "x", "AllowedPaths": [""]}"#,
            r#"{"AuthSecret": "x", "Paths": []}"#,
            r#"{"AuthSecret": "x"}, "other": {"AuthSecret": "bearer:x"}"#,
            "null",
        ] {
            let refusal = parse(&format!(r#"{{"deploy": {entry}}}"#))
                .unwrap_err()
                .to_string();
            assert!(refusal.contains("deploy"), "{entry}: {refusal}");
        }
    }
}
