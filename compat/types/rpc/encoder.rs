//! Formats CIDs as the options `cid-base` and `upgrade-cidv0-in-output` ask.

use multibase::Base;

use crate::model::Cid;
use crate::rpc::Failure;

/// The multibase encodings of `go-multibase`, except `identity`, whose output is not text.
const BASES: [(&str, Base); 20] = [
    ("base2", Base::Base2),
    ("base16", Base::Base16Lower),
    ("base16upper", Base::Base16Upper),
    ("base32", Base::Base32Lower),
    ("base32upper", Base::Base32Upper),
    ("base32pad", Base::Base32PadLower),
    ("base32padupper", Base::Base32PadUpper),
    ("base32hex", Base::Base32HexLower),
    ("base32hexupper", Base::Base32HexUpper),
    ("base32hexpad", Base::Base32HexPadLower),
    ("base32hexpadupper", Base::Base32HexPadUpper),
    ("base36", Base::Base36Lower),
    ("base36upper", Base::Base36Upper),
    ("base58btc", Base::Base58Btc),
    ("base58flickr", Base::Base58Flickr),
    ("base64", Base::Base64),
    ("base64pad", Base::Base64Pad),
    ("base64url", Base::Base64Url),
    ("base64urlpad", Base::Base64UrlPad),
    ("base256emoji", Base::Base256Emoji),
];

/// Looks up a multibase encoding by its name or its prefix character.
pub fn base(name: &str) -> Option<Base> {
    let found = BASES
        .iter()
        .find(|(known, base)| *known == name || name.chars().eq([base.code()]));
    found.map(|(_, base)| *base)
}

/// Formats CIDs in the multibase encoding that the caller requested.
#[derive(Debug, Clone, Copy, Default)]
pub struct Encoder {
    /// The requested encoding, and whether CIDv0 is upgraded to CIDv1.
    base: Option<(Base, bool)>,
}

impl Encoder {
    /// Returns an encoder that writes CIDs in the version and encoding of `cid`, which is the text
    /// of a CID.
    pub fn like(cid: &str) -> Self {
        let found = BASES.iter().find(|(_, base)| cid.starts_with(base.code()));
        Self {
            base: found.map(|(_, base)| (*base, true)),
        }
    }

    /// Creates the encoder for the values of `cid-base`, which may be empty, and
    /// `upgrade-cidv0-in-output`.
    pub fn new(name: &str, upgrades: Option<bool>) -> Result<Self, Failure> {
        if name.is_empty() {
            return Ok(Self {
                base: (upgrades == Some(true)).then_some((Base::Base32Lower, true)),
            });
        }

        let base = base(name)
            .ok_or_else(|| Failure::new(format!("unsupported multibase encoding: {name}")))?;
        Ok(Self {
            base: Some((base, upgrades.unwrap_or(base != Base::Base58Btc))),
        })
    }

    /// Formats the CID of a link. `long` has the original bytes if the CID is too long for [`Cid`].
    pub fn link(self, cid: &Cid, long: Option<&[u8]>) -> String {
        match long {
            None => self.text(cid),
            Some(long) => {
                multibase::encode(self.base.map_or(Base::Base32Lower, |(base, _)| base), long)
            }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::parse_cid;

    #[test]
    fn every_base_writes_cids_that_can_be_read_back() {
        let cid = parse_cid("bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e").unwrap();
        for (name, base) in BASES {
            let text = Encoder::new(name, None).unwrap().text(&cid);
            assert_eq!(parse_cid(&text), Ok(cid), "{name}");
            assert_eq!(
                Encoder::new(&base.code().to_string(), None)
                    .unwrap()
                    .text(&cid),
                text
            );
            assert_eq!(Encoder::like(&text).text(&cid), text);
        }
        for name in ["base8", "base10", "h", "R", "identity", "\0"] {
            assert_eq!(base(name), None, "{name}");
        }
    }
}
