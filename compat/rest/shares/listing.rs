//! The page that lists a shared directory. It is streamed, so a directory may have any size.

use bytes::Bytes;
use cluster_api::Items;
use cluster_http::html::escape;
use cluster_http::mux;
use cluster_types::go::size;
use cluster_types::{ContentEntry, FileKind, share_segment};
use futures::{StreamExt as _, TryStreamExt as _, stream};

const STYLE: &str = include_str!("listing.css");

const FOLDER_ICON: &str =
    "M3 7a2 2 0 0 1 2-2h4l2 2.5h8a2 2 0 0 1 2 2V17a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2z";
const FILE_ICON: &str = "M14 3H7a2 2 0 0 0-2 2v14a2 2 0 0 0 2 2h10a2 2 0 0 0 2-2V8zM14 3v5h5";

/// The extensions of the images that every browser shows.
const PHOTO_EXTENSIONS: [&str; 7] = ["jpg", "jpeg", "png", "gif", "webp", "avif", "svg"];

/// A larger image is listed like any other file, because a thumbnail is the image itself.
const MAX_THUMBNAIL_BYTES: u64 = 15_000_000;

/// Number of photos that are loaded at once. A page without scripts has no lazy `<img>`, so the
/// others are backgrounds, which a browser loads when they come into view.
const N_EAGER_PHOTOS: usize = 12;

/// Renders the entries of a directory. `is_top` says that nothing above it is shared.
pub(super) fn page(name: &[u8], is_top: bool, entries: Items<ContentEntry>) -> Items<Bytes> {
    let title = escape(&mux::lossy(name));
    let up = if is_top {
        ""
    } else {
        "<a class=\"button\" href=\"../\">Up</a>"
    };
    let start = format!(
        "<!doctype html>\n<html lang=\"en\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>{title}</title>\n<style>{STYLE}</style>\n<main>\n\
         <div class=\"title\">{up}<h1 dir=\"auto\">{title}</h1>\
         <a class=\"button primary\" href=\"?format=zip\">Download all</a></div>\n<ul>"
    );

    let mut n_photos = 0;
    let items = entries.map_ok(move |entry| {
        if !is_photo(&entry) {
            return row(&entry);
        }
        n_photos += 1;
        tile(&entry, n_photos <= N_EAGER_PHOTOS)
    });

    let end = "</ul>\n</main>\n".to_owned();
    let parts = stream::iter([Ok(start)])
        .chain(items)
        .chain(stream::iter([Ok(end)]));
    parts.map_ok(Bytes::from).boxed()
}

fn is_photo(entry: &ContentEntry) -> bool {
    let extension = entry.name.rsplit_once('.').map_or("", |(_, end)| end);
    let is_image = PHOTO_EXTENSIONS.contains(&extension.to_ascii_lowercase().as_str());
    is_image && entry.kind == FileKind::File && entry.size <= MAX_THUMBNAIL_BYTES
}

fn tile(entry: &ContentEntry, is_eager: bool) -> String {
    let name = escape(&entry.name);
    let target = share_segment(&entry.name_bytes());
    let picture = if is_eager {
        format!("<img class=\"picture\" src=\"./{target}\" alt=\"\">")
    } else {
        format!("<span class=\"picture\" style=\"background-image:url(./{target})\"></span>")
    };
    format!("<li class=\"photo\"><a href=\"./{target}\">{picture}<bdi>{name}</bdi></a></li>\n")
}

fn row(entry: &ContentEntry) -> String {
    let name = format!("<bdi>{}</bdi>", escape(&entry.name));
    let target = share_segment(&entry.name_bytes());
    match entry.kind {
        FileKind::Directory => {
            let icon = icon(FOLDER_ICON);
            format!("<li class=\"folder\"><a href=\"./{target}/\">{icon}{name}</a></li>\n")
        }
        FileKind::File => {
            let icon = icon(FILE_ICON);
            let size = size::bytes(entry.size);
            format!("<li><a href=\"./{target}\">{icon}{name}<small>{size}</small></a></li>\n")
        }
        _ => format!("<li><span>{}{name}</span></li>\n", icon(FILE_ICON)),
    }
}

fn icon(outline: &str) -> String {
    format!("<svg viewBox=\"0 0 24 24\" aria-hidden=\"true\"><path d=\"{outline}\"/></svg>")
}
