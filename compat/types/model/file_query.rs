//! Queries that filter and sort pins by the size, kind or file name of their content.

use super::{FileInfo, FileKind, Pin, PinQuery, QueryError};
use crate::go::query::Query;

/// A sort order by a fact about the content. Pins for which that fact is unknown are omitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileSort {
    /// Sort by size.
    Size,
    /// Sort by the name of the kind.
    Kind,
    /// Sort by file name, ignoring case.
    FileName,
}

impl FileSort {
    const ALL: [Self; 3] = [Self::Size, Self::Kind, Self::FileName];

    const fn as_str(self) -> &'static str {
        match self {
            Self::Size => "size",
            Self::Kind => "kind",
            Self::FileName => "file_name",
        }
    }
}

/// A [`PinQuery`] with conditions on the content. A pin must match all conditions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileQuery {
    /// The conditions on the pin, the direction of the order, and the page. Its `text` also
    /// searches the file names.
    pub pins: PinQuery,
    /// A file name that the content must have. Empty matches any content.
    pub file_name: String,
    /// The kind that the content must have.
    pub kind: Option<FileKind>,
    /// The smallest size, inclusive.
    pub min_size: Option<u64>,
    /// The largest size, inclusive.
    pub max_size: Option<u64>,
    /// The sort order. It takes the place of that of `pins`.
    pub sort: Option<FileSort>,
}

impl From<PinQuery> for FileQuery {
    fn from(pins: PinQuery) -> Self {
        Self {
            pins,
            ..Self::default()
        }
    }
}

impl FileQuery {
    /// Parses query parameters. As in a [`PinQuery`], an invalid `filter` selects all pin types.
    pub fn from_query(query: &Query) -> Result<Self, QueryError> {
        if query.is_altered(|key| key == "file_name") {
            return Err(QueryError::FileNameNotUtf8);
        }

        let order = query.get("sort");
        let field = order.strip_prefix('-').unwrap_or(order);
        let sort = FileSort::ALL
            .into_iter()
            .find(|sort| sort.as_str() == field.replace('-', "_"));

        // The parser of `PinQuery` does not know the fields of `FileSort`, and gets only the
        // direction.
        let mut rest = query.clone();
        if sort.is_some() {
            rest.set("sort", if field == order { "cid" } else { "-cid" });
        }
        let pins = PinQuery::parse(&rest, &FileSort::ALL.map(FileSort::as_str))?;

        let kind = match query.get("kind") {
            "" => None,
            text => Some(FileKind::parse(text)?),
        };
        let size = |key| parse_size(key, query.get(key));
        Ok(Self {
            pins: pins.unwrap_or_default(),
            file_name: query.get("file_name").to_owned(),
            kind,
            min_size: size("min_size")?,
            max_size: size("max_size")?,
            sort,
        })
    }

    /// Encodes the query for [`FileQuery::from_query`]. The pin types are not included.
    pub fn to_query(&self) -> Query {
        let mut query = self.pins.to_query();
        if !self.file_name.is_empty() {
            query.set("file_name", &self.file_name);
        }
        if let Some(kind) = self.kind {
            query.set("kind", kind.as_str());
        }
        if let Some(size) = self.min_size {
            query.set("min_size", size.to_string());
        }
        if let Some(size) = self.max_size {
            query.set("max_size", size.to_string());
        }

        if let Some(sort) = self.sort {
            let sign = if self.pins.is_descending { "-" } else { "" };
            query.set("sort", format!("{sign}{}", sort.as_str()));
        }
        query
    }

    /// Returns whether the query has a condition that a [`PinQuery`] cannot express.
    pub const fn has_file_conditions(&self) -> bool {
        !self.file_name.is_empty()
            || self.kind.is_some()
            || self.min_size.is_some()
            || self.max_size.is_some()
    }

    /// Returns whether a pin with this content matches all conditions.
    pub fn matches(&self, pin: &Pin, file: &FileInfo) -> bool {
        if !self.matches_content(file) {
            return false;
        }
        if self.pins.matches(pin) {
            return true;
        }

        let has_text_in_file_name = file
            .names()
            .any(|name| PinQuery::has_part(name, &self.pins.text));
        has_text_in_file_name && self.pins.matches_without_text(pin)
    }

    fn matches_content(&self, file: &FileInfo) -> bool {
        let has_name = self.file_name.is_empty() || file.names().any(|name| name == self.file_name);
        let has_kind = self.kind.is_none_or(|kind| file.kind == Some(kind));
        let is_large_enough = self
            .min_size
            .is_none_or(|min| file.size.is_some_and(|size| size >= min));
        let is_small_enough = self
            .max_size
            .is_none_or(|max| file.size.is_some_and(|size| size <= max));

        has_name && has_kind && is_large_enough && is_small_enough
    }
}

/// Parses the value of the parameter `key` as a number of bytes. An empty value gives `None`.
fn parse_size(key: &'static str, text: &str) -> Result<Option<u64>, QueryError> {
    if text.is_empty() {
        return Ok(None);
    }

    match text.parse() {
        Ok(size) => Ok(Some(size)),
        Err(_) => Err(QueryError::invalid(key, text, "be a number of bytes")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pairs: &[(&str, &str)]) -> Result<FileQuery, QueryError> {
        let mut query = Query::default();
        for (key, value) in pairs {
            query.set(*key, *value);
        }
        FileQuery::from_query(&query)
    }

    #[test]
    fn a_query_survives_a_round_trip() {
        for sort in ["", "-size", "kind", "file_name", "-file-name", "-created"] {
            let pairs = [
                ("sort", sort),
                ("kind", "file"),
                ("min_size", "0"),
                ("file_name", "ü"),
                ("text", "t"),
            ];
            let query = parse(&pairs).unwrap();
            assert_eq!(query.pins.is_descending, sort.starts_with('-'));
            assert_eq!(FileQuery::from_query(&query.to_query()), Ok(query));
        }
    }

    #[test]
    fn an_invalid_value_is_named() {
        for (key, value, expected) in [
            (
                "kind",
                "folder",
                "invalid kind \"folder\": it must be one of file, directory",
            ),
            ("max_size", "-1", "invalid max_size \"-1\""),
            (
                "sort",
                "x",
                "invalid sort \"x\": it must be one of cid, name, created, expires, size, kind",
            ),
        ] {
            let error = parse(&[(key, value)]).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
