//! Content negotiation through `?format=` or the `Accept` header. See
//! <https://specs.ipfs.tech/http-gateways/path-gateway/>.

use cluster_types::go::query::Query;
use http::header::{ACCEPT, HeaderMap};

use super::response::GatewayError;

/// An explicitly requested response format. Without one, the gateway serves files and HTML pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Raw,
    Car,
    Tar,
    Json,
    Cbor,
    DagJson,
    DagCbor,
    Record,
}

/// Each response format with its `?format=` value and its media type.
const ALL: [(Format, &str, &str); 8] = [
    (Format::Raw, "raw", "application/vnd.ipld.raw"),
    (Format::Car, "car", "application/vnd.ipld.car"),
    (Format::Tar, "tar", "application/x-tar"),
    (Format::Json, "json", "application/json"),
    (Format::Cbor, "cbor", "application/cbor"),
    (Format::DagJson, "dag-json", "application/vnd.ipld.dag-json"),
    (Format::DagCbor, "dag-cbor", "application/vnd.ipld.dag-cbor"),
    (
        Format::Record,
        "ipns-record",
        "application/vnd.ipfs.ipns-record",
    ),
];

impl Format {
    /// Returns the requested format. The query takes precedence over the first supported media type
    /// in `Accept`.
    pub(super) fn of(query: &Query, headers: &HeaderMap) -> Result<Option<Self>, GatewayError> {
        let wanted = query.get("format");
        let named = ALL
            .iter()
            .find(|(_, query_value, _)| *query_value == wanted);
        // Any other value belongs to the site, as in `photo.png?format=webp`.
        if let Some((format, ..)) = named {
            return Ok(Some(*format));
        }

        for kind in accepted(headers) {
            if let Some((format, ..)) = ALL.iter().find(|(_, _, known)| *known == kind) {
                return Ok(Some(*format));
            }
            if kind.starts_with("application/vnd.ipld.")
                || kind.starts_with("application/vnd.ipfs.")
            {
                let message = format!("unsupported response format requested: {kind}");
                return Err(GatewayError::bad_request(message));
            }
        }

        Ok(None)
    }

    fn row(self) -> (&'static str, &'static str) {
        ALL.iter()
            .find(|(format, ..)| *format == self)
            .map_or(("", ""), |(_, query_value, kind)| (*query_value, *kind))
    }

    /// Returns the `?format=` value that selects this format.
    pub(super) fn query_value(self) -> &'static str {
        self.row().0
    }

    pub(super) fn content_type(self) -> &'static str {
        self.row().1
    }

    /// Returns the document format of a JSON or CBOR codec, or `None` for any other codec.
    pub(super) fn of_codec(codec: u64) -> Option<Self> {
        match codec {
            ipld::JSON => Some(Self::Json),
            ipld::CBOR => Some(Self::Cbor),
            ipld::DAG_JSON => Some(Self::DagJson),
            ipld::DAG_CBOR => Some(Self::DagCbor),
            _ => None,
        }
    }
}

/// Returns the media types in the `Accept` header, without their parameters.
fn accepted(headers: &HeaderMap) -> impl Iterator<Item = String> {
    let lines = headers
        .get_all(ACCEPT)
        .into_iter()
        .filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(|kind| {
        let essence = kind.split(';').next().unwrap_or_default();
        essence.trim().to_ascii_lowercase()
    })
}

/// Returns whether the client accepts HTML, as a browser does.
pub(super) fn accepts_html(headers: &HeaderMap) -> bool {
    accepted(headers).any(|kind| kind == "text/html")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_parameter_overrides_accept_header() {
        let of = |query: &str, accept: &str| {
            let headers = [(ACCEPT, accept.parse().unwrap())].into_iter().collect();
            Format::of(&Query::parse(query), &headers).map_err(|error| error.status.as_u16())
        };
        let browser = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8";
        assert_eq!(of("", browser), Ok(None));
        assert_eq!(
            of("format=car", "application/vnd.ipld.raw"),
            Ok(Some(Format::Car))
        );
        assert_eq!(
            of("", "text/plain, application/vnd.ipld.CAR; dups=y"),
            Ok(Some(Format::Car))
        );
        assert_eq!(of("", "application/json"), Ok(Some(Format::Json)));
        assert_eq!(of("", "application/vnd.ipld.nothing"), Err(400));
        assert_eq!(of("format=zip", "*/*"), Ok(None));
        assert_eq!(of("format=zip", "application/json"), Ok(Some(Format::Json)));
        for (format, query_value, kind) in ALL {
            assert_eq!(
                (of(&format!("format={query_value}"), "*/*"), of("", kind)),
                (Ok(Some(format)), Ok(Some(format)))
            );
        }
    }
}
