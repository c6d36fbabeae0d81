//! The dag-pb codec.

use base::protobuf::{
    Fields, Value as Field, bytes_field_len, put_bytes, put_bytes_head, put_number, varint_len,
};
use cluster_types::Cid;

use super::error::shown;
use super::sink::MAX_VALUES;
use super::{Error, LongCid, Value, inline};

/// Maximum number of links in a decoded [`Node`]. Each link takes 150 bytes of memory and seven
/// data model values. A 4 MiB block holds about 110,000 SHA-256 links. [`each_link`] has no limit.
pub(super) const MAX_LINKS: usize = MAX_VALUES / 8;

/// The names of the fields of a link, by their numbers.
pub(super) const LINK_FIELDS: [&str; 4] = ["", "Hash", "Name", "Tsize"];

/// A decoded link. Only dag-pb links have a name and a size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PbLink {
    pub name: Vec<u8>,
    pub cid: Cid,
    pub tsize: u64,
    has_name: bool,
    has_tsize: bool,
    /// The original CID bytes, if the link has an identity CID that is too long for `Cid` and `cid`
    /// is only a substitute.
    pub long_cid: Option<Box<[u8]>>,
}

impl PbLink {
    /// Creates a link without a name or size.
    pub fn unnamed(cid: Cid, long_cid: Option<LongCid>) -> Self {
        Self {
            name: Vec::new(),
            cid,
            tsize: 0,
            has_name: false,
            has_tsize: false,
            long_cid,
        }
    }

    /// Creates the link of a directory to an entry.
    pub fn named(name: Vec<u8>, cid: Cid, tsize: u64) -> Self {
        Self {
            name,
            cid,
            tsize,
            has_name: true,
            has_tsize: true,
            long_cid: None,
        }
    }

    /// Builds a link from a borrowed dag-pb link by parsing its CID bytes.
    pub fn decode(link: &RawLink<'_>) -> Result<Self, Error> {
        let (cid, long_cid) = inline::read(link.hash)?;
        Ok(Self {
            cid,
            has_name: link.name.is_some(),
            has_tsize: link.tsize.is_some(),
            name: link.name.unwrap_or_default().to_vec(),
            tsize: link.tsize.unwrap_or_default(),
            long_cid,
        })
    }
}

/// A decoded dag-pb node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    pub links: Vec<PbLink>,
    pub data: Option<Vec<u8>>,
}

/// A dag-pb link whose fields borrow from the encoded node and whose CID is not decoded.
pub struct RawLink<'a> {
    pub hash: &'a [u8],
    pub name: Option<&'a [u8]>,
    pub tsize: Option<u64>,
}

impl RawLink<'_> {
    /// Appends this link to an encoded node. All links must precede the node's data field.
    pub(super) fn put(&self, node: &mut Vec<u8>) {
        let name_len = self.name.map_or(0, |name| bytes_field_len(name.len()));
        let tsize_len = self.tsize.map_or(0, |tsize| 1 + varint_len(tsize));
        let link_len = bytes_field_len(self.hash.len()) + name_len + tsize_len;
        put_bytes_head(node, 2, link_len);

        put_bytes(node, 1, self.hash);
        if let Some(name) = self.name {
            put_bytes(node, 2, name);
        }
        if let Some(tsize) = self.tsize {
            put_number(node, 3, tsize);
        }
    }
}

/// Parses a dag-pb node without copying, with go-codec-dagpb's error messages. Visits the links in
/// order and returns the data field.
pub fn read<'a>(
    node: &'a [u8],
    mut on_link: impl FnMut(RawLink<'a>) -> Result<(), Error>,
) -> Result<Option<&'a [u8]>, Error> {
    let mut data = None;
    let mut fields = Fields::new(node);

    while let Some((number, wire_type)) = fields.tag()? {
        if wire_type != 2 {
            return Err(Error::WireType("PBNode", 2, wire_type));
        }

        match (number, fields.value(number, wire_type)?) {
            (1, _) if data.is_some() => {
                return Err(Error::Invalid("protobuf: (PBNode) duplicate Data section"));
            }
            (1, Field::Bytes(bytes)) => data = Some(bytes),
            (2, Field::Bytes(link)) => on_link(read_link(link)?)?,
            (number, _) => return Err(Error::NodeField(number)),
        }
    }
    Ok(data)
}

/// Visits the links of a node without collecting them, and returns its data.
pub fn each_link(
    node: &[u8],
    mut visit: impl FnMut(PbLink) -> Result<(), Error>,
) -> Result<Option<&[u8]>, Error> {
    read(node, |link| visit(PbLink::decode(&link)?))
}

/// Returns the first link whose name satisfies `is_wanted`.
pub fn find_link(node: &[u8], is_wanted: impl Fn(&[u8]) -> bool) -> Result<Option<PbLink>, Error> {
    let mut found = None;
    read(node, |link| {
        if found.is_none() && is_wanted(link.name.unwrap_or_default()) {
            found = Some(PbLink::decode(&link)?);
        }
        Ok(())
    })?;
    Ok(found)
}

/// Checks that the links of a node are consecutive, and that their fields are in order and not
/// repeated. Other faults are left to [`read`].
pub(super) fn check_field_order(node: &[u8]) -> Result<(), Error> {
    let mut fields = Fields::new(node);
    let mut has_links = false;
    let mut previous = 0;

    while let Ok(Some((number, field))) = fields.next() {
        if let (2, Field::Bytes(link)) = (number, field) {
            if has_links && previous == 1 {
                return Err(Error::Invalid("protobuf: (PBNode) duplicate Links section"));
            }
            has_links = true;
            check_link_order(link)?;
        }
        previous = number;
    }
    Ok(())
}

fn check_link_order(link: &[u8]) -> Result<(), Error> {
    let mut fields = Fields::new(link);
    let mut previous = 0;

    while let Ok(Some((number @ 1..=3, _))) = fields.next() {
        let number = number as usize;
        if number == previous {
            return Err(Error::RepeatedField(LINK_FIELDS[number]));
        }
        if number < previous {
            return Err(Error::FieldOrder(previous, number));
        }
        previous = number;
    }
    Ok(())
}

/// Adds the fields that a decoded node and its links lack, as null. Kubo's `dag/get` prints them
/// so.
pub fn add_absent_fields(node: &mut Value) {
    let Value::Map(entries) = node else { return };
    entries.sort_by_key(|(key, _)| key != b"Links");
    add_if_absent(entries, b"Data");

    let Some((_, Value::List(links))) = entries.first_mut() else {
        return;
    };
    for link in links {
        if let Value::Map(entries) = link {
            add_if_absent(entries, b"Name");
            add_if_absent(entries, b"Tsize");
        }
    }
}

fn add_if_absent(entries: &mut Vec<(Vec<u8>, Value)>, key: &[u8]) {
    if entries.iter().all(|(known, _)| known != key) {
        entries.push((key.to_vec(), Value::Null));
    }
}

fn read_link(link: &[u8]) -> Result<RawLink<'_>, Error> {
    let mut hash = None;
    let mut name = None;
    let mut tsize = None;
    let mut fields = Fields::new(link);

    while let Some((number, wire_type)) = fields.tag()? {
        let wanted = if number == 3 { 0 } else { 2 };
        if wire_type != wanted {
            return Err(Error::WireType("PBLink", wanted, wire_type));
        }

        match (number, fields.value(number, wire_type)?) {
            (1, Field::Bytes(bytes)) => hash = Some(bytes),
            (2, Field::Bytes(text)) => name = Some(text),
            (3, Field::Varint(size)) => tsize = Some(size),
            (number, _) => return Err(Error::LinkField(number)),
        }
    }

    let hash = hash.ok_or(Error::Invalid(
        "invalid Hash field found in link, expected CID",
    ))?;
    Ok(RawLink { hash, name, tsize })
}

impl Node {
    /// Decodes a dag-pb node.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let mut links = Vec::new();
        let data = each_link(bytes, |link| {
            if links.len() == MAX_LINKS {
                return Err(Error::TooManyLinks);
            }
            links.push(link);
            Ok(())
        })?;

        Ok(Self {
            links,
            data: data.map(<[u8]>::to_vec),
        })
    }

    /// Encodes the node with its links before its data, as dag-pb requires.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for link in &self.links {
            let hash = link
                .long_cid
                .as_deref()
                .map_or_else(|| link.cid.to_bytes(), <[u8]>::to_vec);
            let name = link.has_name.then_some(&link.name[..]);
            let tsize = link.has_tsize.then_some(link.tsize);
            RawLink {
                hash: &hash,
                name,
                tsize,
            }
            .put(&mut out);
        }

        if let Some(data) = &self.data {
            put_bytes(&mut out, 1, data);
        }
        out
    }

    /// Converts the node to its representation in the IPLD data model.
    pub(super) fn into_value(self) -> Value {
        let mut entries = Vec::new();
        if let Some(data) = self.data {
            entries.push(("Data".into(), Value::Bytes(data)));
        }

        let links = self.links.into_iter().map(|link| {
            let mut entry =
                Vec::with_capacity(1 + usize::from(link.has_name) + usize::from(link.has_tsize));
            entry.push(("Hash".into(), Value::link(link.cid, link.long_cid)));
            if link.has_name {
                entry.push(("Name".into(), Value::Text(link.name)));
            }
            if link.has_tsize {
                entry.push(("Tsize".into(), Value::Int(i128::from(link.tsize))));
            }
            Value::Map(entry)
        });

        entries.push(("Links".into(), Value::List(links.collect())));
        Value::Map(entries)
    }

    /// Builds a node from its representation in the IPLD data model, sorting the links by name.
    pub(super) fn from_value(value: &Value) -> Result<Self, Error> {
        let Value::Map(entries) = value else {
            return Err(value.wrong_kind("AssignNode", "dagpb.PBNode", "map"));
        };

        let mut node = Self::default();
        for (key, value) in entries {
            match (key.as_slice(), value) {
                (b"Data", Value::Bytes(data)) => node.data = Some(data.clone()),
                (b"Links", Value::List(links)) => {
                    node.links = links.iter().map(link_of).collect::<Result<_, _>>()?;
                }
                (b"Data", _) => return Err(value.wrong_kind("AsBytes", value.kind(), "bytes")),
                (b"Links", _) => {
                    return Err(value.wrong_kind("AssignNode", "dagpb.PBLinks", "list"));
                }
                (key, _) => return Err(Error::NodeKey(shown(key))),
            }
        }

        if !entries.iter().any(|(key, _)| key == b"Links") {
            return Err(Error::Invalid("missing required fields: Links"));
        }
        node.links.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(node)
    }
}

fn link_of(value: &Value) -> Result<PbLink, Error> {
    let Value::Map(entries) = value else {
        return Err(value.wrong_kind("AssignNode", "dagpb.PBLink", "map"));
    };

    let mut cid = None;
    let mut name = None;
    let mut tsize = None;
    let mut long_cid = None;

    for (key, value) in entries {
        match (key.as_slice(), value) {
            (b"Hash", Value::Link(link)) => cid = Some(**link),
            (b"Hash", Value::LongLink(link, long)) => {
                cid = Some(**link);
                long_cid = Some(long.clone());
            }
            (b"Name", Value::Text(text)) => name = Some(text.clone()),
            (b"Tsize", Value::Int(size)) => {
                let size =
                    u64::try_from(*size).map_err(|_| Error::NegativeSize(Box::new(*size)))?;
                tsize = Some(size);
            }
            (b"Hash", _) => return Err(value.wrong_kind("AsLink", value.kind(), "link")),
            (b"Name", _) => return Err(value.wrong_kind("AsString", value.kind(), "string")),
            (b"Tsize", _) => return Err(value.wrong_kind("AsInt", value.kind(), "int")),
            (key, _) => return Err(Error::LinkKey(shown(key))),
        }
    }

    Ok(PbLink {
        cid: cid.ok_or(Error::Invalid("missing required fields: Hash"))?,
        has_name: name.is_some(),
        has_tsize: tsize.is_some(),
        name: name.unwrap_or_default(),
        tsize: tsize.unwrap_or_default(),
        long_cid,
    })
}
