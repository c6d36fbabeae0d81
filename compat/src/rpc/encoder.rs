//! Formats CIDs as the options `cid-base` and `upgrade-cidv0-in-output` ask.

use multibase::Base;

use super::reply::Failure;
use crate::types::Cid;

/// Names of the supported multibase encodings for CIDs. Go: `go-multibase`.
const BASES: [(&str, Base); 12] = [
    ("base2", Base::Base2),
    ("base8", Base::Base8),
    ("base10", Base::Base10),
    ("base16", Base::Base16Lower),
    ("base16upper", Base::Base16Upper),
    ("base32", Base::Base32Lower),
    ("base32upper", Base::Base32Upper),
    ("base36", Base::Base36Lower),
    ("base36upper", Base::Base36Upper),
    ("base58btc", Base::Base58Btc),
    ("base64", Base::Base64),
    ("base64url", Base::Base64Url),
];

/// Looks up a multibase encoding by its name or its prefix character.
pub fn base(name: &str) -> Option<Base> {
    let letter = || {
        let mut chars = name.chars();
        let only = chars.next()?;
        chars.next().is_none().then_some(only).and_then(|code| Base::from_code(code).ok())
    };
    BASES.iter().find(|(known, _)| *known == name).map(|(_, base)| *base).or_else(letter)
}

/// Formats CIDs in the multibase encoding that the caller requested.
#[derive(Debug, Clone, Copy, Default)]
pub struct Encoder {
    /// The requested encoding, and whether CIDv0 is upgraded to CIDv1.
    base: Option<(Base, bool)>,
}

impl Encoder {
    /// Returns an encoder that writes CIDs in the version and encoding of `cid`, which is the text of a CID.
    pub fn like(cid: &str) -> Self {
        let base = cid.chars().next().and_then(|code| Base::from_code(code).ok());
        Self { base: base.map(|base| (base, true)) }
    }

    /// Creates the encoder for the values of `cid-base`, which may be empty, and `upgrade-cidv0-in-output`.
    pub fn new(name: &str, upgrades: Option<bool>) -> Result<Self, Failure> {
        if name.is_empty() {
            return Ok(Self { base: (upgrades == Some(true)).then_some((Base::Base32Lower, true)) });
        }
        let base =
            base(name).ok_or_else(|| Failure::new(format!("unsupported multibase encoding: {name}")))?;
        Ok(Self { base: Some((base, upgrades.unwrap_or(base != Base::Base58Btc))) })
    }

    /// Formats the CID of a link. `long` has the original bytes if the CID is too long for [`Cid`].
    pub fn link(self, cid: &Cid, long: Option<&[u8]>) -> String {
        match long {
            None => self.text(cid),
            Some(long) => multibase::encode(self.base.map_or(Base::Base32Lower, |(base, _)| base), long),
        }
    }

    /// Formats a CID as text.
    pub fn text(self, cid: &Cid) -> String {
        match self.base {
            None => cid.to_string(),
            Some((_, false)) if cid.version() == cid::Version::V0 => cid.to_string(),
            Some((base, _)) => {
                let cid = Cid::new_v1(cid.codec(), *cid.hash());
                multibase::encode(base, cid.to_bytes())
            }
        }
    }
}
