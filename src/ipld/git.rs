//! Decodes the `git-raw` codec: a header with the Git object's type and length, then its content.
//! Go: `go-ipld-git`.

use cluster_types::Cid;
use multihash::Multihash;

use super::error::shown;
use super::sink::check_count;
use super::{Error, GIT_RAW, Value};

const SHA1: u64 = 0x11;

/// Decodes a Git blob, tree, commit or tag.
pub(super) fn decode(block: &[u8]) -> Result<Value, Error> {
    let (kind, rest) = split(block, b' ')?;
    let (length, body) = split(rest, 0)?;
    let length = std::str::from_utf8(length)
        .ok()
        .and_then(|text| text.parse::<usize>().ok());
    let length = length.ok_or(Error::Invalid("the length of a git object is no number"))?;

    match kind {
        b"blob" if body.len() < length => Err(Error::Eof),
        b"blob" => Ok(Value::Bytes(
            block[..block.len() - (body.len() - length)].to_vec(),
        )),
        b"tree" => tree(body),
        b"commit" => commit(body),
        b"tag" => tag(body),
        other => Err(Error::GitType(shown(other))),
    }
}

/// Splits `bytes` at the first occurrence of the delimiter `at`, which is dropped.
fn split(bytes: &[u8], at: u8) -> Result<(&[u8], &[u8]), Error> {
    let end = bytes
        .iter()
        .position(|byte| *byte == at)
        .ok_or(Error::Eof)?;
    Ok((&bytes[..end], &bytes[end + 1..]))
}

fn link(sha: &[u8]) -> Result<Value, Error> {
    let hash = Multihash::wrap(SHA1, sha).map_err(Error::library)?;
    Ok(Value::link(Cid::new_v1(GIT_RAW, hash), None))
}

fn link_of_hex(text: &[u8]) -> Result<Value, Error> {
    link(&hex::decode(text).map_err(Error::library)?)
}

fn tree(mut body: &[u8]) -> Result<Value, Error> {
    let mut entries = Vec::new();
    while !body.is_empty() {
        let (mode, rest) = split(body, b' ')?;
        let (name, rest) = split(rest, 0)?;
        let (sha, rest) = rest.split_at_checked(20).ok_or(Error::Eof)?;

        let entry = vec![
            (b"mode".to_vec(), Value::Text(mode.to_vec())),
            (b"hash".to_vec(), link(sha)?),
        ];
        entries.push((name.to_vec(), Value::Map(entry)));

        check_count(entries.len() * 6)?;
        body = rest;
    }
    Ok(Value::Map(entries))
}

/// The header lines of a commit or tag, and the message that follows the first empty line.
type Header<'a> = (Vec<&'a [u8]>, Option<&'a [u8]>);

fn header(mut body: &[u8]) -> Result<Header<'_>, Error> {
    let mut lines = Vec::new();
    while !body.is_empty() {
        let (line, rest) = split(body, b'\n').unwrap_or((body, &[]));
        if line.is_empty() {
            return Ok((lines, Some(rest)));
        }

        lines.push(line);
        // A header line yields at most ten values: an author line becomes a key, a map and four
        // entries.
        check_count(lines.len() * 10)?;
        body = rest;
    }
    Ok((lines, None))
}

fn text(bytes: &[u8]) -> Value {
    Value::Text(bytes.to_vec())
}

fn commit(body: &[u8]) -> Result<Value, Error> {
    let mut fields = Vec::new();
    let mut parents = Vec::new();
    let mut others = Vec::new();
    let mut merged = Vec::new();
    let mut signature = None::<Vec<u8>>;

    let (lines, message) = header(body)?;
    for line in lines {
        let (key, value) = split(line, b' ').unwrap_or((line, &[]));
        match key {
            b"tree" => fields.push((key.to_vec(), link_of_hex(value)?)),
            b"parent" => parents.push(link_of_hex(value)?),
            b"author" | b"committer" => fields.push((key.to_vec(), person(value)?)),
            b"encoding" => fields.push((key.to_vec(), text(value))),
            b"gpgsig" => signature = Some(Vec::new()),
            // A `mergetag` header embeds a tag object, whose further lines start with a space.
            b"mergetag" => merged.push(value.to_vec()),
            // A line that starts with a space continues the signature or the last merged tag.
            b"" => match (&mut signature, merged.last_mut()) {
                (Some(signature), _) if value != b"-----END PGP SIGNATURE-----" => {
                    signature.extend_from_slice(line);
                    signature.push(b'\n');
                }
                (Some(_), _) => {}
                (None, Some(tag)) => {
                    tag.push(b'\n');
                    tag.extend_from_slice(value);
                }
                (None, None) => others.push(text(line)),
            },
            _ => others.push(text(line)),
        }
    }

    if let Some(message) = message {
        fields.push((b"message".to_vec(), text(message)));
    }
    fields.push((
        b"signature".to_vec(),
        signature.map_or(Value::Null, Value::Text),
    ));
    if !fields.iter().any(|(key, _)| key == b"encoding") {
        fields.push((b"encoding".to_vec(), Value::Null));
    }

    let merged = merged
        .iter()
        .map(|merged| tag(merged))
        .collect::<Result<Vec<_>, _>>()?;
    fields.push((b"parents".to_vec(), Value::List(parents)));
    fields.push((b"mergetag".to_vec(), Value::List(merged)));
    fields.push((b"other".to_vec(), Value::List(others)));
    Ok(Value::Map(fields))
}

fn tag(body: &[u8]) -> Result<Value, Error> {
    let mut fields = Vec::new();
    let (lines, message) = header(body)?;

    for line in lines {
        let (key, value) = split(line, b' ').unwrap_or((line, &[]));
        match key {
            b"object" => fields.push((key.to_vec(), link_of_hex(value)?)),
            b"tagger" => fields.push((key.to_vec(), person(value)?)),
            b"tag" | b"type" => fields.push((key.to_vec(), text(value))),
            _ => {}
        }
    }

    if let Some(message) = message {
        fields.push((b"message".to_vec(), text(message)));
    }
    Ok(Value::Map(fields))
}

/// Parses a Git identity of the form `Name <email> date timezone`.
fn person(line: &[u8]) -> Result<Value, Error> {
    let invalid = || Error::GitPerson(shown(line));
    let (name, rest) = split(line, b'<').map_err(|_| invalid())?;
    let (email, rest) = split(rest, b'>').map_err(|_| invalid())?;

    let mut times = rest
        .split(|byte| *byte == b' ')
        .filter(|part| !part.is_empty());
    let mut time = || text(times.next().unwrap_or_default());
    Ok(Value::Map(vec![
        (b"name".to_vec(), text(name.trim_ascii_end())),
        (b"email".to_vec(), text(email)),
        (b"date".to_vec(), time()),
        (b"timezone".to_vec(), time()),
    ]))
}

#[cfg(test)]
mod tests {
    use super::super::encode_json;
    use super::*;

    const HEX: &str = "e69de29bb2d1d6434b8b29ae775ad8c2e48c5391";

    fn json(kind: &str, body: &[u8]) -> Result<String, Error> {
        let block = [format!("{kind} {}\0", body.len()).as_bytes(), body].concat();
        decode(&block).map(|value| String::from_utf8(encode_json(&value, true)).unwrap())
    }

    #[test]
    fn git_objects_decode_with_their_links() {
        let cid = Cid::new_v1(
            GIT_RAW,
            Multihash::wrap(SHA1, &hex::decode(HEX).unwrap()).unwrap(),
        );
        let entry = [b"100644 a\0".as_slice(), &hex::decode(HEX).unwrap()].concat();
        let expected = format!(r#"{{"a":{{"hash":{{"/":"{cid}"}},"mode":"100644"}}}}"#);
        assert_eq!(json("tree", &entry), Ok(expected));
        let commit = format!(
            "tree {HEX}\nparent {HEX}\nparent {HEX}\nauthor A B <a@b> 1 +0200\ncommitter C <> 2 +0000\n\nwhy\n"
        );
        let document = json("commit", commit.as_bytes()).unwrap();
        assert_eq!(document.matches(&cid.to_string()).count(), 3, "{document}");
        assert!(
            document
                .contains(r#""author":{"date":"1","email":"a@b","name":"A B","timezone":"+0200"}"#),
            "{document}"
        );
        assert!(document.contains(r#""message":"why\n""#), "{document}");
        let tag = format!("object {HEX}\ntype commit\ntag v1\ntagger C <c@d> 2 +0000\n\nnew\n");
        assert!(
            json("tag", tag.as_bytes())
                .unwrap()
                .contains(&cid.to_string())
        );
        assert_eq!(
            json("blob", b"hello"),
            Ok(r#"{"/":{"bytes":"YmxvYiA1AGhlbGxv"}}"#.into())
        );
        assert_eq!(json("tree", &entry[..20]).unwrap_err(), Error::Eof);
        assert_eq!(
            json("plant", b"").unwrap_err().to_string(),
            "unrecognized object type: \"plant\""
        );
        assert_eq!(decode(b"garbage").unwrap_err(), Error::Eof);
    }
}
