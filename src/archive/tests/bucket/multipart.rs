//! A multipart upload of the test bucket, and the rules for completing it.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::request::Parts;

use super::{Refusal, header};

const MIN_PART_BYTES: usize = 5 << 20;
const MAX_PARTS: usize = 10_000;

const CUSTOMER_KEY_HEADERS: [&str; 3] = [
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-server-side-encryption-customer-key",
    "x-amz-server-side-encryption-customer-key-md5",
];

#[derive(Debug)]
pub(in crate::tests) struct Upload {
    /// The request that has started the upload.
    start: Parts,
    parts: BTreeMap<usize, Bytes>,
}

impl Upload {
    pub(super) fn new(start: &Parts) -> Self {
        Self {
            start: start.clone(),
            parts: BTreeMap::new(),
        }
    }

    /// Stores a part, and returns its ETag.
    pub(super) fn add_part(
        &mut self,
        head: &Parts,
        number: usize,
        body: Bytes,
    ) -> Result<String, Refusal> {
        self.check_customer_key(head)?;
        if !(1..=MAX_PARTS).contains(&number) {
            return Err((400, "InvalidArgument"));
        }

        self.parts.insert(number, body);
        Ok(etag_of(number))
    }

    /// Returns the object that the parts in the XML document `list` make up.
    pub(super) fn complete(&self, head: &Parts, list: &str) -> Result<Bytes, Refusal> {
        if header(&self.start, "x-amz-checksum-algorithm").is_some() {
            self.check_customer_key(head)?;
        }

        let mut parts: Vec<&[u8]> = Vec::new();
        let mut previous = 0;
        for entry in list.split("<Part>").skip(1) {
            let number: usize = element(entry, "PartNumber").parse().unwrap();
            if number <= previous {
                return Err((400, "InvalidPartOrder"));
            }
            previous = number;

            match self.parts.get(&number) {
                Some(part) if element(entry, "ETag") == etag_of(number) => parts.push(part),
                _ => return Err((400, "InvalidPart")),
            }
        }

        let (last, others) = parts.split_last().ok_or((400, "MalformedXML"))?;
        for part in others {
            if part.len() < MIN_PART_BYTES {
                return Err((400, "EntityTooSmall"));
            }
            // Only R2 has this rule.
            if part.len() != parts[0].len() || part.len() < last.len() {
                return Err((400, "InvalidPart"));
            }
        }
        Ok(parts.concat().into())
    }

    fn check_customer_key(&self, head: &Parts) -> Result<(), Refusal> {
        for name in CUSTOMER_KEY_HEADERS {
            if header(head, name) != header(&self.start, name) {
                return Err((400, "InvalidRequest"));
            }
        }
        Ok(())
    }
}

fn etag_of(number: usize) -> String {
    format!("part-{number}")
}

fn element<'a>(xml: &'a str, name: &str) -> &'a str {
    let (_, rest) = xml.split_once(&format!("<{name}>")).unwrap();
    rest.split_once('<').unwrap().0
}
