//! The OpenAPI documents of the APIs, maintained as YAML and served as JSON.
//!
//! The test `openapi` checks the documents against the route tables and the parameters that the
//! parsers read.

use std::sync::OnceLock;

use bytes::Bytes;

/// An OpenAPI document, embedded from `compat/openapi/`.
#[derive(Debug)]
pub struct Document {
    yaml: &'static str,
    json: OnceLock<Bytes>,
}

/// The OpenAPI document of the REST API.
pub static REST: Document = Document::new(include_str!("../openapi/rest.yaml"));

/// The OpenAPI document of the pinning service.
pub static PINSVC: Document = Document::new(include_str!("../openapi/pinsvc.yaml"));

impl Document {
    const fn new(yaml: &'static str) -> Self {
        Self {
            yaml,
            json: OnceLock::new(),
        }
    }

    /// Returns the document as JSON. The conversion runs on first use and is cached.
    pub fn json(&self) -> Bytes {
        self.json.get_or_init(|| self.convert()).clone()
    }

    fn convert(&self) -> Bytes {
        let document = serde_norway::from_str::<serde_json::Value>(self.yaml);
        // Invalid YAML is served as `null`. The `openapi` test catches that case.
        let mut json = serde_json::to_vec(&document.unwrap_or_default()).unwrap_or_default();
        json.push(b'\n');
        json.into()
    }
}
