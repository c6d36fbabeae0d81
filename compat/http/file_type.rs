//! Chooses a file's media type by its extension. Go: `mime.TypeByExtension`, which Kubo's gateway
//! uses.
//!
//! A built-in table has the types that browsers know. The operating system's database adds others,
//! so the node and a Kubo on the same machine agree.

use std::collections::HashMap;
use std::sync::LazyLock;

/// Media types and their extensions.
const BUILT_IN: &[(&str, &[&str])] = &[
    ("application/gzip", &["gz"]),
    ("application/json", &["json"]),
    ("application/msword", &["doc"]),
    ("application/octet-stream", &["bin", "com", "exe"]),
    ("application/pdf", &["pdf"]),
    ("application/postscript", &["ai", "eps", "ps"]),
    ("application/rdf+xml", &["rdf"]),
    ("application/rtf", &["rtf"]),
    ("application/vnd.android.package-archive", &["apk"]),
    ("application/vnd.ms-excel", &["xls"]),
    ("application/vnd.ms-powerpoint", &["ppt"]),
    (
        "application/vnd.openxmlformats-officedocument.presentationml.presentation",
        &["pptx"],
    ),
    (
        "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
        &["xlsx"],
    ),
    (
        "application/vnd.openxmlformats-officedocument.wordprocessingml.document",
        &["docx"],
    ),
    ("application/wasm", &["wasm"]),
    ("application/xhtml+xml", &["xht", "xhtml"]),
    ("application/zip", &["zip"]),
    ("audio/flac", &["flac"]),
    ("audio/mp4", &["m4a"]),
    ("audio/mpeg", &["mp3"]),
    ("audio/ogg", &["oga", "ogg", "opus"]),
    ("audio/wav", &["wav"]),
    ("audio/webm", &["webm"]),
    ("image/apng", &["apng"]),
    ("image/avif", &["avif"]),
    ("image/bmp", &["bmp"]),
    ("image/gif", &["gif"]),
    ("image/jpeg", &["jfif", "jpeg", "jpg", "pjp", "pjpeg"]),
    ("image/png", &["png"]),
    ("image/svg+xml", &["svg"]),
    ("image/tiff", &["tif", "tiff"]),
    ("image/vnd.microsoft.icon", &["ico"]),
    ("image/webp", &["webp"]),
    ("image/x-xbitmap", &["xbm"]),
    ("message/rfc822", &["eml"]),
    ("text/calendar", &["ics"]),
    ("text/css", &["css"]),
    ("text/csv", &["csv"]),
    ("text/html", &["ehtml", "htm", "html", "shtml"]),
    ("text/javascript", &["js", "mjs"]),
    ("text/plain", &["text", "txt"]),
    ("text/vtt", &["vtt"]),
    ("text/xml", &["xbl", "xml", "xsl"]),
    ("video/mp4", &["mp4"]),
    ("video/ogg", &["ogv"]),
];

/// Paths of the freedesktop.org database. The first one that exists is used.
const GLOB_FILES: [&str; 2] = ["/usr/local/share/mime/globs2", "/usr/share/mime/globs2"];
/// Paths of tables in Apache's format, which are used if there is no freedesktop.org database.
const TYPE_FILES: [&str; 4] = [
    "/etc/mime.types",
    "/etc/apache2/mime.types",
    "/etc/apache/mime.types",
    "/etc/httpd/conf/mime.types",
];

/// The table of this machine. The first request reads it, which is a small, single blocking read.
static TABLE: LazyLock<Table> = LazyLock::new(|| {
    let mut table = Table::built_in();
    let read = |path: &&str| std::fs::read_to_string(path).ok();
    match GLOB_FILES.iter().find_map(read) {
        Some(globs) => table.add_globs(&globs),
        None => {
            for types in TYPE_FILES.iter().filter_map(read) {
                table.add_types(&types);
            }
        }
    }
    table
});

/// Returns the `Content-Type` for a file name, if its extension is known.
pub fn by_name(name: &str) -> Option<String> {
    TABLE.content_type(name)
}

/// Media types by extension.
struct Table(HashMap<String, String>);

impl Table {
    fn built_in() -> Self {
        let pairs = BUILT_IN.iter().flat_map(|(kind, extensions)| {
            extensions
                .iter()
                .map(|extension| ((*extension).to_owned(), (*kind).to_owned()))
        });
        Self(pairs.collect())
    }

    /// Adds lines of the form `WEIGHT:TYPE:*.EXTENSION`. The first type of an extension wins.
    fn add_globs(&mut self, text: &str) {
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let mut fields = line.split(':').skip(1);
            if let (Some(kind), Some(glob)) = (fields.next(), fields.next())
                && let Some(extension) = glob.strip_prefix("*.")
            {
                self.0
                    .entry(extension.to_owned())
                    .or_insert_with(|| kind.to_owned());
            }
        }
    }

    /// Adds lines of the form `TYPE EXTENSION...`. The last type of an extension wins.
    fn add_types(&mut self, text: &str) {
        for line in text.lines() {
            let mut words = line
                .split_whitespace()
                .take_while(|word| !word.starts_with('#'));
            if let Some(kind) = words.next() {
                self.0
                    .extend(words.map(|extension| (extension.to_owned(), kind.to_owned())));
            }
        }
    }

    fn content_type(&self, name: &str) -> Option<String> {
        let (_, extension) = name.rsplit_once('.')?;
        let kind = self
            .0
            .get(extension)
            .or_else(|| self.0.get(&extension.to_lowercase()))?;

        // An HTML page declares its own encoding.
        let has_charset = kind.starts_with("text/") && kind != "text/html";
        Some(if has_charset {
            format!("{}; charset=utf-8", kind.to_lowercase())
        } else {
            kind.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extension_gives_the_type() {
        let mut table = Table::built_in();
        table.add_globs(
            "# a:b:*.c\n50:text/markdown:*.md\n40:text/other:*.md\n50:text/other:*.json\n",
        );
        table.add_types("# a b\nfont/woff2 woff2 # c\n");
        for (name, expected) in [
            ("a.txt", Some("text/plain; charset=utf-8")),
            ("a.HTML", Some("text/html")),
            ("a.min.js", Some("text/javascript; charset=utf-8")),
            ("a.json", Some("application/json")),
            ("a.md", Some("text/markdown; charset=utf-8")),
            ("a.woff2", Some("font/woff2")),
            ("a.c", None),
            ("html", None),
            ("", None),
        ] {
            assert_eq!(table.content_type(name).as_deref(), expected, "{name}");
        }
    }
}
