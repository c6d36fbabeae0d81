//! Builds the multipart bodies of uploads.

const BOUNDARY: &str = "a-boundary-that-no-content-contains";

pub(crate) const FILE: &str = "application/octet-stream";
pub(crate) const DIRECTORY: &str = "application/x-directory";
pub(crate) const SYMLINK: &str = "application/symlink";

/// One part of a multipart request.
pub(crate) struct Part {
    pub(crate) path: String,
    pub(crate) content_type: &'static str,
    /// The mode and modification time as a query with its `?`, or nothing.
    pub(crate) metadata: &'static str,
    pub(crate) content: Vec<u8>,
}

impl Part {
    pub(crate) fn unnamed(content: Vec<u8>) -> Self {
        Self {
            path: String::new(),
            content_type: FILE,
            metadata: "",
            content,
        }
    }
}

/// Makes `parts` the body of a request.
pub(crate) fn attach(request: reqwest::RequestBuilder, parts: &[Part]) -> reqwest::RequestBuilder {
    let mut body = Vec::new();
    for part in parts {
        let headers = format!(
            "--{BOUNDARY}\r\n\
             Content-Disposition: form-data; name=\"file{}\"; filename=\"{}\"\r\n\
             Content-Type: {}\r\n\r\n",
            part.metadata,
            escape(&part.path).replace('/', "%2F"),
            part.content_type,
        );
        body.extend([headers.as_bytes(), &part.content, b"\r\n"].concat());
    }
    body.extend(format!("--{BOUNDARY}--\r\n").bytes());

    let content_type = format!("multipart/form-data; boundary={BOUNDARY}");
    request.header("content-type", content_type).body(body)
}

/// Percent-encodes a file name or the value of a query parameter.
pub(crate) fn escape(text: &str) -> String {
    let escape = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    text.bytes().map(escape).collect()
}
