//! Verifies AWS Signature Version 4, as "Signature Calculations for the Authorization Header" in
//! Amazon's S3 API reference describes it. It shares no code with the signer.

use cluster_types::go::query::{Query, escape, unescape};
use hmac::{Hmac, KeyInit as _, Mac as _};
use http::request::Parts;
use sha2::{Digest as _, Sha256};

use super::{Refusal, header};

/// The credentials of Amazon's examples.
pub(super) const KEY_ID: &str = "AKIAIOSFODNN7EXAMPLE";
pub(super) const SECRET_KEY: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

const MALFORMED: Refusal = (400, "AuthorizationHeaderMalformed");
const UNSIGNED: Refusal = (403, "AccessDenied");
const WRONG_SIGNATURE: Refusal = (403, "SignatureDoesNotMatch");
const WRONG_PAYLOAD: Refusal = (400, "XAmzContentSHA256Mismatch");

pub(super) fn verify(head: &Parts, body: &[u8], region: &str) -> Result<(), Refusal> {
    let time = header(head, "x-amz-date").ok_or(UNSIGNED)?;
    let scope = format!("{}/{region}/s3/aws4_request", &time[..8]);
    if authorization_field(head, "Credential=")? != format!("{KEY_ID}/{scope}") {
        return Err(MALFORMED);
    }

    let mut signed: Vec<&str> = authorization_field(head, "SignedHeaders=")?
        .split(';')
        .collect();
    signed.sort_unstable();
    let sent = head.headers.keys().map(http::HeaderName::as_str);
    for name in sent.chain(["host"]) {
        if must_be_signed(name) && !signed.contains(&name) {
            return Err(UNSIGNED);
        }
    }

    let payload_hash = header(head, "x-amz-content-sha256").ok_or(MALFORMED)?;
    if payload_hash != "UNSIGNED-PAYLOAD" && payload_hash != hex::encode(Sha256::digest(body)) {
        return Err(WRONG_PAYLOAD);
    }

    let request_hash = Sha256::digest(canonical_request(head, &signed, payload_hash));
    let text = [ALGORITHM, time, &scope, &hex::encode(request_hash)].join("\n");
    let mut key = format!("AWS4{SECRET_KEY}").into_bytes();
    for part in scope.split('/') {
        key = hmac(&key, part);
    }
    if authorization_field(head, "Signature=")? != hex::encode(hmac(&key, &text)) {
        return Err(WRONG_SIGNATURE);
    }
    Ok(())
}

fn must_be_signed(name: &str) -> bool {
    matches!(name, "host" | "content-md5" | "content-type") || name.starts_with("x-amz-")
}

fn authorization_field<'a>(head: &'a Parts, prefix: &str) -> Result<&'a str, Refusal> {
    let authorization = header(head, "authorization").ok_or(UNSIGNED)?;
    let fields = authorization.strip_prefix(ALGORITHM).ok_or(MALFORMED)?;
    fields
        .split(',')
        .find_map(|field| field.trim().strip_prefix(prefix))
        .ok_or(MALFORMED)
}

fn canonical_request(head: &Parts, signed: &[&str], payload_hash: &str) -> String {
    let path = uri_encode(&unescape(head.uri.path()).unwrap()).replace("%2F", "/");

    let query = Query::parse(head.uri.query().unwrap_or_default());
    let mut parameters: Vec<[String; 2]> = query
        .iter()
        .map(|(name, value)| [name, value].map(uri_encode))
        .collect();
    parameters.sort();
    let parameters: Vec<String> = parameters.iter().map(|pair| pair.join("=")).collect();

    let mut headers = String::new();
    for &name in signed {
        let value = match name {
            "host" => head.uri.authority().unwrap().as_str(),
            _ => header(head, name).unwrap_or_default(),
        };
        headers += &format!("{name}:{}\n", value.trim());
    }

    [
        head.method.as_str(),
        &path,
        &parameters.join("&"),
        &headers,
        &signed.join(";"),
        payload_hash,
    ]
    .join("\n")
}

fn uri_encode(text: &str) -> String {
    escape(text).replace('+', "%20")
}

fn hmac(key: &[u8], text: &str) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).unwrap();
    mac.update(text.as_bytes());
    mac.finalize().into_bytes().to_vec()
}

mod tests {
    use http::request::{Builder, Request};

    use super::*;

    const URL: &str = "https://examplebucket.s3.amazonaws.com";
    const REGION: &str = "us-east-1";
    const BODY: &[u8] = b"Welcome to Amazon S3.";

    /// Adds the headers that all examples have.
    fn example(request: Builder, body: &[u8], signed: &str, signature: &str) -> Parts {
        let authorization = format!(
            "{ALGORITHM} Credential={KEY_ID}/20130524/{REGION}/s3/aws4_request,\
             SignedHeaders={signed},Signature={signature}"
        );
        let request = request
            .header("authorization", authorization)
            .header("x-amz-date", "20130524T000000Z")
            .header("x-amz-content-sha256", hex::encode(Sha256::digest(body)));
        request.body(()).unwrap().into_parts().0
    }

    fn put_example() -> Parts {
        example(
            Request::put(format!("{URL}/test$file.text"))
                .header("date", "Fri, 24 May 2013 00:00:00 GMT")
                .header("x-amz-storage-class", "REDUCED_REDUNDANCY"),
            BODY,
            "date;host;x-amz-content-sha256;x-amz-date;x-amz-storage-class",
            "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd",
        )
    }

    #[test]
    fn amazons_examples_are_accepted() {
        assert_eq!(verify(&put_example(), BODY, REGION), Ok(()));

        for (request, signed, signature) in [
            (
                Request::get(format!("{URL}/test.txt")).header("range", "bytes=0-9"),
                "host;range;x-amz-content-sha256;x-amz-date",
                "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41",
            ),
            (
                Request::get(format!("{URL}/?lifecycle")),
                "host;x-amz-content-sha256;x-amz-date",
                "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543",
            ),
            (
                Request::get(format!("{URL}/?max-keys=2&prefix=J")),
                "host;x-amz-content-sha256;x-amz-date",
                "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7",
            ),
        ] {
            let head = example(request, b"", signed, signature);
            assert_eq!(verify(&head, b"", REGION), Ok(()), "{}", head.uri);
        }
    }

    #[test]
    fn request_that_changes_after_signing_is_refused() {
        for (name, expected) in [
            ("content-md5", Err(UNSIGNED)),
            ("content-type", Err(UNSIGNED)),
            ("x-amz-checksum-sha256", Err(UNSIGNED)),
            ("x-amz-storage-class", Err(WRONG_SIGNATURE)),
            ("user-agent", Ok(())),
        ] {
            let mut head = put_example();
            head.headers.insert(name, "other".parse().unwrap());
            assert_eq!(verify(&head, BODY, REGION), expected, "{name}");
        }

        assert_eq!(verify(&put_example(), b"other", REGION), Err(WRONG_PAYLOAD));
        assert_eq!(verify(&put_example(), BODY, "eu-west-1"), Err(MALFORMED));
    }
}
