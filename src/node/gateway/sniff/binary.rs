//! Recognises file formats by their magic numbers.

use super::{find, head, tail, text};

/// A media type and the patterns that identify it. In a pattern, `?` matches any byte.
type Signature = (&'static str, &'static [&'static [u8]]);

/// Formats that their first bytes identify. The first match wins.
const SIGNATURES: &[Signature] = &[
    // Images
    (
        "image/vnd.mozilla.apng",
        &[b"\x89PNG\r\n\x1a\n?????????????????????????????acTL"],
    ),
    ("image/png", &[b"\x89PNG\r\n\x1a\n"]),
    ("image/jpeg", &[b"\xff\xd8\xff"]),
    ("image/jxl", &[b"\xff\x0a", b"\0\0\0\x0cJXL \r\n\x87\n"]),
    ("image/jp2", &[b"????jP? ????????????jp2 "]),
    ("image/jpx", &[b"????jP? ????????????jpx "]),
    ("image/jpm", &[b"????jP? ????????????jpm "]),
    ("image/jxs", &[b"\0\0\0\x0cJXS \r\n\x87\n"]),
    ("image/jxr", &[b"II\xbc\x01"]),
    ("image/gif", &[b"GIF87a", b"GIF89a"]),
    ("image/webp", &[b"RIFF????WEBP"]),
    ("image/tiff", &[b"II*\0", b"MM\0*"]),
    (
        "application/vnd.lotus-1-2-3",
        &[
            b"\0\0\x02\0\x04\x04",
            b"\0\0\x02\0\x06\x04",
            b"\0\0\x1a\0??\x04\0",
        ],
    ),
    ("image/x-icon", &[b"\0\0\x01\0", b"\0\0\x02\0"]),
    ("image/x-icns", &[b"icns"]),
    ("image/x-xpixmap", &[b"/* XPM */"]),
    ("image/bpg", &[b"BPG\xfb"]),
    ("image/vnd.adobe.photoshop", &[b"8BPS"]),
    ("image/vnd.radiance", &[b"#?RADIANCE\n"]),
    ("image/vnd.djvu", &[b"AT&TFORM????DJV", b"AT&TFORM????THUM"]),
    (
        "image/vnd.dxf",
        &[
            b"0\nSECTION\n",
            b"0\r\nSECTION\r\n",
            b"  0\nSECTION\n",
            b"  0\r\nSECTION\r\n",
        ],
    ),
    ("image/x-xcf", &[b"gimp xcf"]),
    ("image/x-gimp-pat", &[b"\0???????????????????GPAT"]),
    ("image/x-gimp-gbr", &[b"\0???????????????????GIMP"]),
    // Audio and video
    (
        "audio/ogg",
        &[
            b"OggS\0???????????????????????\x01vorbis",
            b"OggS\0???????????????????????OpusHead",
        ],
    ),
    (
        "audio/ogg",
        &[
            b"OggS\0???????????????????????\x7fFLAC",
            b"OggS\0???????????????????????Speex   ",
        ],
    ),
    (
        "video/ogg",
        &[
            b"OggS\0???????????????????????\x80theora",
            b"OggS\0???????????????????????fishead\0",
        ],
    ),
    (
        "video/ogg",
        &[b"OggS\0???????????????????????\x01video\0\0\0"],
    ),
    ("application/ogg", &[b"OggS\0"]),
    (
        "audio/mpeg",
        &[
            b"ID3",
            b"\xff\xfa",
            b"\xff\xfb",
            b"\xff\xf2",
            b"\xff\xf3",
            b"\xff\xe2",
            b"\xff\xe3",
        ],
    ),
    ("audio/aac", &[b"\xff\xf1", b"\xff\xf9"]),
    ("audio/flac", &[b"fLaC\0\0\0\x22"]),
    ("audio/midi", &[b"MThd"]),
    (
        "audio/ape",
        &[b"MAC \x96\x0f\0\0\x34\0\0\0\x18\0\0\0\x90\xe3"],
    ),
    ("audio/musepack", &[b"MPCK"]),
    ("audio/amr", &[b"#!AMR"]),
    ("audio/wav", &[b"RIFF????WAVE"]),
    ("audio/qcelp", &[b"RIFF????QLCM"]),
    ("audio/aiff", &[b"FORM????AIFF"]),
    ("audio/basic", &[b".snd"]),
    ("audio/x-unknown", &[b"Creative Voice File"]),
    (
        "application/vnd.apple.mpegurl",
        &[b"#EXTM3U\n", b"#EXTM3U\r\n"],
    ),
    (
        "video/quicktime",
        &[
            b"????moov\0",
            b"????mdat\0",
            b"????free\0",
            b"????skip\0",
            b"????pnot\0",
        ],
    ),
    ("video/quicktime", &[b"\0\0\0\x08wide"]),
    ("video/x-msvideo", &[b"RIFF????AVI LIST"]),
    ("video/x-flv", &[b"FLV\x01"]),
    (
        "video/x-ms-asf",
        &[b"\x30\x26\xb2\x75\x8e\x66\xcf\x11\xa6\xd9\0\xaa\0\x62\xce\x6c"],
    ),
    ("application/vnd.rn-realmedia-vbr", &[b".RMF"]),
    ("application/x-shockwave-flash", &[b"CWS", b"FWS", b"ZWS"]),
    // Fonts
    ("font/woff", &[b"wOFF"]),
    ("font/woff2", &[b"wOF2"]),
    ("font/otf", &[b"OTTO\0"]),
    ("font/collection", &[b"ttcf\0\x01\0\0", b"ttcf\0\x02\0\0"]),
    // Archives and packages
    ("application/gzip", &[b"\x1f\x8b"]),
    ("application/x-bzip2", &[b"BZh"]),
    ("application/x-xz", &[b"\xfd7zXZ\0"]),
    ("application/lzip", &[b"LZIP"]),
    (
        "application/x-rar-compressed",
        &[b"Rar!\x1a\x07\0", b"Rar!\x1a\x07\x01\0"],
    ),
    ("application/x-xar", &[b"xar!"]),
    (
        "application/x-cpio",
        &[b"070707", b"070701", b"070702", b"\xc7\x71????"],
    ),
    (
        "application/vnd.debian.binary-package",
        &[b"!<arch>?debian-binary"],
    ),
    ("application/x-archive", &[b"!<arch>"]),
    ("application/x-rpm", &[b"\xed\xab\xee\xdb", b"drpm"]),
    ("application/vnd.ms-cab-compressed", &[b"MSCF\0\0\0\0"]),
    (
        "application/x-installshield",
        &[b"ISc(??\0\x01", b"ISc(??\0\x02", b"ISc(??\0\x04"],
    ),
    ("application/x-bittorrent", &[b"d8:announce"]),
    // Programs
    ("application/wasm", &[b"\0asm"]),
    ("application/vnd.microsoft.portable-executable", &[b"MZ"]),
    (
        "application/x-object",
        &[b"\x7fELF????????????\x01\0", b"\x7fELF????????????\0\x01"],
    ),
    (
        "application/x-executable",
        &[b"\x7fELF????????????\x02\0", b"\x7fELF????????????\0\x02"],
    ),
    (
        "application/x-sharedlib",
        &[b"\x7fELF????????????\x03\0", b"\x7fELF????????????\0\x03"],
    ),
    (
        "application/x-coredump",
        &[b"\x7fELF????????????\x04\0", b"\x7fELF????????????\0\x04"],
    ),
    ("application/x-elf", &[b"\x7fELF"]),
    ("application/vnd.nintendo.snes.rom", &[b"NES\x1a"]),
    ("application/x-ms-shortcut", &[b"L\0\0\0\x01\x14\x02\0"]),
    // Documents and data
    ("application/postscript", &[b"%!PS-Adobe-"]),
    ("application/vnd.fdf", &[b"%FDF"]),
    ("application/x-ms-reader", &[b"ITOLITLS"]),
    (
        "application/vnd.ms-htmlhelp",
        &[b"ITSF\x03\0\0\0\x60\0\0\0"],
    ),
    (
        "application/onenote",
        &[b"\xe4\x52\x5c\x7b\x8c\xd8\xa7\x4d\xae\xb1\x53\x78\xd0\x29\x96\xd3"],
    ),
    ("application/vnd.wordperfect", &[b"\xffWPC????\x01\x0a"]),
    ("application/x-os2-inf", &[b"HSP\x01\x9b\0"]),
    ("application/x-os2-hlp", &[b"HSP\x10\x9b\0"]),
    (
        "application/pkcs7-signature",
        &[
            b"-----BEGIN PKCS7",
            b"\x30\x80\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07",
        ],
    ),
    (
        "application/pkcs7-signature",
        &[b"\x30\x82??\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07"],
    ),
    ("application/vnd.sqlite3", &[b"SQLite format 3\0"]),
    (
        "application/x-msaccess",
        &[b"????Standard Jet DB", b"????Standard ACE DB"],
    ),
    ("application/vnd.apache.parquet", &[b"PAR1"]),
    ("application/cbor", &[b"\xd9\xd9\xf7"]),
    ("application/fits", &[b"SIMPLE  =                    T"]),
    ("application/grib", &[b"GRIB???\x01", b"GRIB???\x02"]),
    ("application/bufr", &[b"BUFR???\x03", b"BUFR???\x04"]),
    ("application/tzif", &[b"TZif\0", b"TZif2", b"TZif3"]),
    ("model/gltf-binary", &[b"glTF\x01\0\0\0", b"glTF\x02\0\0\0"]),
];

/// Major brands of the ISO base media file format. Any other brand is `video/mp4`.
const BRANDS: &[Signature] = &[
    ("video/quicktime", &[b"qt  ", b"moov", b"mqt "]),
    ("image/avif", &[b"avif", b"avis"]),
    ("image/heic", &[b"heic", b"heix"]),
    ("image/heic-sequence", &[b"hevc", b"hevx"]),
    ("image/heif", &[b"mif1", b"heim", b"heis", b"avic"]),
    ("image/heif-sequence", &[b"msf1", b"hevm", b"hevs", b"avcs"]),
    ("video/3gpp", &[b"3gp", b"3gs7", b"3ge6", b"3ge7", b"3gg6"]),
    ("video/3gpp2", &[b"3g2", b"KDDI"]),
    (
        "audio/mp4",
        &[b"F4A ", b"F4B ", b"M4B ", b"M4P ", b"MSNV", b"NDAS"],
    ),
    ("audio/x-m4a", &[b"M4A "]),
    ("video/x-m4v", &[b"M4V"]),
    ("video/mj2", &[b"mj2s", b"mjp2", b"MFSM", b"MGSV"]),
    (
        "video/vnd.dvb.file",
        &[
            b"dby1", b"dsms", b"dts", b"dxo ", b"dmb1", b"dmpf", b"drc1", b"dv", b"emsg",
        ],
    ),
];

/// Types that a ZIP archive declares in a first entry named `mimetype`. A type precedes any type
/// that is its prefix.
const DECLARED_IN_ZIP: &[&str] = &[
    "application/epub+zip",
    "application/vnd.oasis.opendocument.text-template",
    "application/vnd.oasis.opendocument.text",
    "application/vnd.oasis.opendocument.spreadsheet-template",
    "application/vnd.oasis.opendocument.spreadsheet",
    "application/vnd.oasis.opendocument.presentation-template",
    "application/vnd.oasis.opendocument.presentation",
    "application/vnd.oasis.opendocument.graphics-template",
    "application/vnd.oasis.opendocument.graphics",
    "application/vnd.oasis.opendocument.formula",
    "application/vnd.oasis.opendocument.chart",
    "application/vnd.sun.xml.calc",
];

/// Office Open XML formats, by the directory that holds their content.
const OFFICE_DIRECTORIES: &[Signature] = &[
    (
        "application/vnd.openxmlformats-officedocument.wordprocessingml.document",
        &[b"word/"],
    ),
    (
        "application/vnd.openxmlformats-officedocument.presentationml.presentation",
        &[b"ppt/"],
    ),
    (
        "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
        &[b"xl/"],
    ),
    ("application/vnd.ms-visio.drawing.main+xml", &[b"visio/"]),
];

/// OLE compound files, by the class ID of their root entry.
const OLE_CLASSES: &[Signature] = &[
    ("application/x-ms-installer", &[b"\x84\x10\x0c\0"]),
    ("application/vnd.ms-outlook", &[b"\x0b\x0d\x02\0"]),
    (
        "application/vnd.ms-excel",
        &[b"\x10\x08\x02\0", b"\x20\x08\x02\0"],
    ),
    ("application/vnd.ms-publisher", &[b"\x01\x12\x02\0"]),
    (
        "application/vnd.ms-powerpoint",
        &[b"\x10\x8d\x81\x64", b"\x70\xae\x7b\xea"],
    ),
    (
        "application/msword",
        &[b"\0\x09\x02\0", b"\x06\x09\x02\0", b"\x07\x09\x02\0"],
    ),
];

/// OLE compound files whose root entry is beyond the sample, by the start of their first sector.
const OLE_SECTORS: &[Signature] = &[
    (
        "application/vnd.ms-excel",
        &[
            b"\x09\x08\x10\0\0\x06\x05\0",
            b"\xfd\xff\xff\xff\x10",
            b"\xfd\xff\xff\xff\x1f",
        ],
    ),
    (
        "application/vnd.ms-excel",
        &[b"\xfd\xff\xff\xff\x22", b"\xfd\xff\xff\xff\x23"],
    ),
    (
        "application/vnd.ms-excel",
        &[b"\xfd\xff\xff\xff\x28", b"\xfd\xff\xff\xff\x29"],
    ),
    (
        "application/vnd.ms-powerpoint",
        &[b"\xa0\x46\x1d\xf0", b"\0\x6e\x1e\xf0", b"\x0f\0\xe8\x03"],
    ),
    (
        "application/vnd.ms-powerpoint",
        &[b"\xfd\xff\xff\xff??\0\0"],
    ),
];

/// Version strings with which an AutoCAD drawing starts, after `AC`.
const DWG_VERSIONS: &[&[u8]] = &[
    b"1.40", b"1.50", b"2.10", b"1002", b"1003", b"1004", b"1006", b"1009", b"1012", b"1014",
    b"1015", b"1018", b"1021", b"1024", b"1032",
];

/// Returns the type of a file that has a known magic number.
pub(super) fn media_type(sample: &[u8]) -> Option<&'static str> {
    // An archive may hold a PDF file, and the header of a PDF file need not be at its start.
    match sample {
        [b'7', b'z', 0xbc, 0xaf, 0x27, 0x1c, ..] => Some("application/x-7z-compressed"),
        [b'P', b'K', 3 | 5 | 7, 4 | 6 | 8, ..] => Some(zip(sample)),
        _ if find(head(sample, 1024), b"%PDF-").is_some() => Some("application/pdf"),
        _ if is_tar(sample) => Some("application/x-tar"),
        _ => first_match(SIGNATURES, sample).or_else(|| by_header_fields(sample)),
    }
}

/// Recognises the formats that a fixed pattern cannot describe.
fn by_header_fields(sample: &[u8]) -> Option<&'static str> {
    let has = |offset, pattern: &[u8]| is_match(tail(sample, offset), pattern);
    let is_binary = !text::is_text(sample);

    Some(match sample {
        [0xd0, 0xcf, 0x11, 0xe0, 0xa1, 0xb1, 0x1a, 0xe1, ..] => ole(sample),
        [b'B', b'M', ..]
            if matches!(
                u32_at(sample, 14),
                Some(16 | 24 | 40 | 48 | 52 | 56 | 64 | 108 | 124)
            ) =>
        {
            "image/bmp"
        }
        [0, 0, 1, 0xb0..=0xbf, ..] => "video/mpeg",
        [0, _, _, _, b'f', b't', b'y', b'p', brand @ ..] => {
            first_match(BRANDS, brand).unwrap_or("video/mp4")
        }
        [0x1a, 0x45, 0xdf, 0xa3, ..] => return matroska(sample),
        [0xca, 0xfe, 0xba, 0xbe, _, _, _, 31..=255, ..] => "application/x-java-applet",
        [0xca, 0xfe, 0xba, 0xbe, _, _, _, 0..14, ..]
        | [0xfe, 0xed, 0xfa, 0xce | 0xcf, ..]
        | [0xce | 0xcf, 0xfa, 0xed, 0xfe, ..] => "application/x-mach-binary",
        [b'C', b'r', b'2', b'4', _, 0, 0, 0, ..] if find(sample, b"PK\x03\x04").is_some() => {
            "application/x-chrome-extension"
        }
        // As in Kubo, the first table must be one of TrueType's own.
        [
            0,
            1,
            0,
            0,
            0,
            0..49,
            _,
            _,
            _,
            _,
            _,
            _,
            b'a'..=b'o',
            b'a'..=b'z',
            ..,
        ]
        | [0, 1, 0, 0, 0, 0..49, _, _, _, _, _, _, b'O', b'S', b'/', ..] => "font/ttf",
        _ if has(34, b"LP")
            && (has(8, b"\x01\0\0") || has(8, b"\x02\0\x01") || has(8, b"\x02\0\x02")) =>
        {
            "application/vnd.ms-fontobject"
        }
        [0, 0, 0x27, 0x0a, ..] if matches!(u32_at(sample, 108), Some(0..32)) => {
            "application/vnd.shp"
        }
        [0, 0, 0x27, 0x0a, ..] => "application/vnd.shx",
        [
            2..=5 | 0x30..=0x32 | 0x83 | 0x8b | 0xcb | 0xf5 | 0xfb,
            _,
            1..=12,
            1..=31,
            ..,
        ] if sample.len() >= 68 && has(12, b"\0\0") && has(30, b"\0\0") => "application/x-dbf",
        _ if has(128, b"DICM") => "application/dicom",
        _ if has(60, b"BOOKMOBI") => "application/x-mobipocket-ebook",
        [b'A', b'C', ..] if DWG_VERSIONS.iter().any(|version| has(2, version)) => "image/vnd.dwg",
        [b'0'..=b'9', ..] if has(20, b"4500") && sample.contains(&0x1e) => "application/marc",
        [0x22..=0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            "application/zstd"
        }
        [b'x', flags, ..] if is_binary && u16::from_be_bytes([b'x', *flags]).is_multiple_of(31) => {
            "application/zlib"
        }
        _ if is_binary
            && (has(0, b"<MakerFile") || has(0, b"<MakerDictionary") || has(0, b"<BookFile")) =>
        {
            "application/vnd.framemaker"
        }
        _ => return None,
    })
}

fn is_match(bytes: &[u8], pattern: &[u8]) -> bool {
    bytes.len() >= pattern.len()
        && pattern
            .iter()
            .zip(bytes)
            .all(|(want, byte)| *want == b'?' || want == byte)
}

fn first_match(signatures: &[Signature], bytes: &[u8]) -> Option<&'static str> {
    let found = signatures
        .iter()
        .find(|(_, patterns)| patterns.iter().any(|pattern| is_match(bytes, pattern)));
    found.map(|(kind, _)| *kind)
}

/// Reads a little-endian number.
fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    tail(bytes, offset)
        .first_chunk()
        .copied()
        .map(u32::from_le_bytes)
}

/// Returns whether the first 512 bytes have the checksum of a tar header. Old archives have no
/// magic number.
fn is_tar(sample: &[u8]) -> bool {
    let Some(header) = sample.first_chunk::<512>() else {
        return false;
    };

    let field = &header[148..156];
    let sum = |bytes: &[u8]| bytes.iter().copied().map(u32::from).sum::<u32>();
    let stated = str::from_utf8(field).ok();
    let stated =
        stated.and_then(|digits| u32::from_str_radix(digits.trim_matches([' ', '\0']), 8).ok());

    stated == Some(sum(header) - sum(field) + sum(&[b' '; 8]))
}

/// Distinguishes WebM from Matroska by the `DocType` element.
fn matroska(sample: &[u8]) -> Option<&'static str> {
    let element = tail(sample, find(sample, b"\x42\x82")? + 2);
    let n_size_bytes = element.first()?.leading_zeros() as usize + 1;
    first_match(
        &[
            ("video/webm", &[b"webm"]),
            ("video/x-matroska", &[b"matroska"]),
        ],
        tail(element, n_size_bytes),
    )
}

fn ole(sample: &[u8]) -> &'static str {
    // The header gives the sector of the root entry. In version 4, sectors are larger than the
    // sample.
    let root = u32_at(sample, 48).filter(|_| sample.get(26) != Some(&4));
    let class = root.map(|sector| {
        (sector as usize)
            .saturating_mul(512)
            .saturating_add(512 + 80)
    });

    class
        .and_then(|offset| first_match(OLE_CLASSES, tail(sample, offset)))
        .or_else(|| first_match(OLE_SECTORS, tail(sample, 512)))
        .unwrap_or("application/x-ole-storage")
}

/// Recognises the formats that are ZIP archives by the names of their first entries.
fn zip(sample: &[u8]) -> &'static str {
    let has = |wanted: &[&[u8]]| zip_names(sample).any(|name| wanted.contains(&name));
    let first = zip_names(sample).next().unwrap_or_default();

    let office_parts: [&[u8]; 5] = [
        b"[Content_Types].xml",
        b"_rels/",
        b"docProps/",
        b"customXml/",
        b"[trash]/",
    ];
    let office = if office_parts.iter().any(|part| first.starts_with(part)) {
        zip_names(sample).find_map(|name| first_match(OFFICE_DIRECTORIES, name))
    } else {
        first_match(OFFICE_DIRECTORIES, first)
    };

    let content = tail(sample, 30)
        .strip_prefix(b"mimetype")
        .unwrap_or_default();
    let declared = DECLARED_IN_ZIP
        .iter()
        .copied()
        .find(|kind| content.starts_with(kind.as_bytes()));

    let android_metadata = b"META-INF/com/android/build/gradle/app-metadata.properties";
    if let Some(kind) = office.or(declared) {
        kind
    } else if has(&[
        b"AndroidManifest.xml",
        b"classes.dex",
        b"resources.arsc",
        android_metadata,
    ]) {
        "application/vnd.android.package-archive"
    } else if matches!(first, b"META-INF/" | b"META-INF/MANIFEST.MF")
        // The `jar` tool marks the first entry with an extra field.
        || tail(sample, 30 + first.len()).starts_with(b"\xfe\xca")
    {
        "application/java-archive"
    } else if has(&[b"doc.kml"]) {
        "application/vnd.google-earth.kmz"
    } else {
        "application/zip"
    }
}

/// Returns the names in the local file headers of a ZIP archive.
fn zip_names(sample: &[u8]) -> impl Iterator<Item = &[u8]> {
    (0..sample.len()).filter_map(move |at| {
        let header = sample[at..].strip_prefix(b"PK\x03\x04")?;
        let [low, high, _, _, rest @ ..] = header.get(22..)? else {
            return None;
        };

        let name_len = u16::from_le_bytes([*low, *high]);
        rest.get(..usize::from(name_len))
    })
}
