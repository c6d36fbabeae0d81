//! The data of a span, which `trace` collects and `otlp` encodes.

use std::borrow::Cow;

/// The W3C trace context, which identifies a span across processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Context {
    /// The id that all spans of one trace share.
    pub trace_id: u128,
    /// The id of this span.
    pub span_id: u64,
    /// Whether the trace is sent to the collector.
    pub is_sampled: bool,
}

impl Context {
    /// Parses a W3C `traceparent` header.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let version = parts.next()?;
        let trace = parts.next()?;
        let span = parts.next()?;
        let flags = parts.next()?;

        // A later version may have more parts.
        let is_supported = match version {
            "00" => parts.next().is_none(),
            "ff" => false,
            later => later.len() == 2 && u8::from_str_radix(later, 16).is_ok(),
        };
        let is_hex = |part: &str, n_digits: usize| {
            part.len() == n_digits
                && part
                    .bytes()
                    .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        };
        let is_well_formed = is_hex(trace, 32) && is_hex(span, 16) && is_hex(flags, 2);
        if !is_supported || !is_well_formed {
            return None;
        }

        let context = Self {
            trace_id: u128::from_str_radix(trace, 16).ok()?,
            span_id: u64::from_str_radix(span, 16).ok()?,
            is_sampled: u8::from_str_radix(flags, 16).ok()? & 1 == 1,
        };
        (context.trace_id != 0 && context.span_id != 0).then_some(context)
    }

    /// Formats the context as a W3C `traceparent` header.
    pub fn to_traceparent(self) -> String {
        format!(
            "00-{:032x}-{:016x}-{:02x}",
            self.trace_id,
            self.span_id,
            u8::from(self.is_sampled)
        )
    }
}

/// The side of a request that a span describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The span covers handling an incoming request.
    Server,
    /// The span covers an outgoing request.
    Client,
}

/// The value of a span attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A string attribute.
    Text(String),
    /// An integer attribute.
    Number(u64),
}

/// A completed span, ready for export.
#[derive(Debug)]
pub(super) struct FinishedSpan {
    pub(super) context: Context,
    pub(super) parent: Option<u64>,
    pub(super) kind: Kind,
    pub(super) name: Cow<'static, str>,
    pub(super) began_unix_nanos: u64,
    pub(super) took_nanos: u64,
    pub(super) attributes: Vec<(&'static str, Value)>,
    pub(super) failure: Option<String>,
}
