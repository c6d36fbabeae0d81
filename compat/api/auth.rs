//! Basic authentication and JWTs. (Go: `api/common/api.go`, `authHandler`)
//!
//! A JWT's issuer is a user name, and its HMAC key is that user's password. This module accepts
//! the tokens that golang-jwt 4.5 accepts, unless that password is empty. To prevent timing attacks,
//! names and passwords are compared by digest, in constant time, and always against every
//! configured user.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::access::{Refusal, Reject};
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, PAD, URL_SAFE_NO_PAD};
use base64::{Engine as _, alphabet};
use bytes::Bytes;
use cluster_http::conn::Request;
use cluster_http::respond::{self, Response};
use cluster_types::go::json;
use hmac::{Hmac, Mac};
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256, Sha384, Sha512};
use subtle::{Choice, ConstantTimeEq};
use tracing::debug;

/// The `WWW-Authenticate` challenge for basic authentication, as the Go implementation sends it.
pub const BASIC: HeaderValue =
    HeaderValue::from_static("Basic realm=\"Restricted IPFS Cluster API\"");
const BEARER: HeaderValue =
    HeaderValue::from_static("Bearer realm=\"Restricted IPFS Cluster API\"");
const BAD_TOKEN: HeaderValue = HeaderValue::from_static(
    "Bearer realm=\"Restricted IPFS Cluster API\", error=\"invalid_token\"",
);

/// The header of the JWTs that this module issues.
const JWT_HEADER: &[u8] = br#"{"alg":"HS256","typ":"JWT"}"#;

/// Base64 settings that ignore non-zero trailing bits, as Go's decoders do.
const LENIENT: GeneralPurposeConfig = PAD.with_decode_allow_trailing_bits(true);
const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    LENIENT
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::RequireNone),
);

/// A function that builds an API's error body from a status and a message. It also logs the error.
pub type Document = fn(StatusCode, &str) -> Bytes;

/// The user names and passwords that an API accepts.
pub struct Credentials {
    passwords: BTreeMap<String, String>,
    digests: Vec<(Vec<u8>, Vec<u8>)>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Passwords are left out so that they never reach a log.
        f.debug_struct("Credentials")
            .field("n_users", &self.passwords.len())
            .finish_non_exhaustive()
    }
}

/// An authenticated user, stored in the extensions of the request.
#[derive(Debug, Clone)]
pub struct User {
    name: String,
    credentials: Arc<Credentials>,
}

impl User {
    /// Returns the user's name in `basic_auth_credentials`.
    #[doc(hidden)]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns a JWT for this user. The token is deterministic and stays valid until the password
    /// changes.
    pub fn token(&self) -> String {
        let claims = match self.name.as_str() {
            "" => b"{}".to_vec(),
            name => json::to_vec(&BTreeMap::from([("iss", name)])),
        };
        let signed = format!(
            "{}.{}",
            URL_SAFE_NO_PAD.encode(JWT_HEADER),
            URL_SAFE_NO_PAD.encode(claims)
        );

        let password = self
            .credentials
            .passwords
            .get(&self.name)
            .map_or("", String::as_str);
        let signature = mac::<Hmac<Sha256>>(password, &signed)
            .finalize()
            .into_bytes();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

/// Builds the response to `POST /token`: a JWT for the requesting user. Returns `None` if the
/// request has no [`User`].
pub fn token(request: &Request) -> Option<Response> {
    #[derive(Serialize)]
    struct Token {
        token: String,
    }

    let user = request.extensions().get::<User>()?;
    Some(respond::json(
        StatusCode::OK,
        &Token {
            token: user.token(),
        },
    ))
}

impl Credentials {
    /// Creates credentials from a map of user names to passwords, such as `basic_auth_credentials`.
    pub fn new(passwords: BTreeMap<String, String>) -> Self {
        let digests = passwords
            .iter()
            .map(|(user, password)| (digest(user), digest(password)))
            .collect();
        Self { passwords, digests }
    }

    /// Authenticates a request by password or JWT and returns its user.
    pub(crate) fn authenticate(self: &Arc<Self>, headers: &HeaderMap) -> Result<User, Refusal> {
        Ok(User {
            name: self.user(headers)?,
            credentials: Arc::clone(self),
        })
    }

    /// Returns the name of the user that the first `Authorization` header authenticates.
    fn user(&self, headers: &HeaderMap) -> Result<String, Refusal> {
        let line = headers
            .get(AUTHORIZATION)
            .map_or(&b""[..], HeaderValue::as_bytes);
        if let Some((user, password)) = basic(line) {
            return self.check(&user, &password).ok_or(Refusal::WrongPassword);
        }

        match after_scheme(line, b"bearer ") {
            Some(token) => self.verify(token, now()).map_err(|cause| {
                debug!("http: a token was refused: {cause}");
                Refusal::BadToken
            }),
            None => Err(Refusal::Missing),
        }
    }

    /// Returns the user's name if the password is right. Every configured user is compared.
    fn check(&self, user: &[u8], password: &[u8]) -> Option<String> {
        let user_digest = digest(user);
        let password_digest = digest(password);
        let mut is_known = Choice::from(0);
        for (known_user, known_password) in &self.digests {
            is_known |= known_user.ct_eq(&user_digest) & known_password.ct_eq(&password_digest);
        }

        let is_non_empty = !user.is_empty() && !password.is_empty();
        (bool::from(is_known) && is_non_empty).then(|| String::from_utf8_lossy(user).into_owned())
    }

    /// Verifies a JWT at the Unix time `now` (in seconds) and returns its issuer.
    fn verify(&self, token: &[u8], now: i64) -> Result<String, &'static str> {
        let parts: Vec<&[u8]> = token.split(|byte| *byte == b'.').collect();
        let [head, claims, signature] = parts[..] else {
            return Err("token contains an invalid number of segments");
        };
        let signed = &token[..head.len() + 1 + claims.len()];
        let decode = |part: &[u8]| URL_SAFE.decode(part).map_err(|_| "a segment is not base64");

        let head: Option<JwtHeader> =
            serde_json::from_slice(&decode(head)?).map_err(|_| "the head cannot be read")?;
        let claims = String::from_utf8_lossy(&decode(claims)?).into_owned();
        let claims = serde_json::Deserializer::from_str(&claims)
            .into_iter::<Claims>()
            .next();
        let claims = claims
            .and_then(Result::ok)
            .ok_or("the claims cannot be read")?;
        let signature = decode(signature)?;

        let password = self
            .passwords
            .get(&claims.issuer)
            .ok_or("issuer not found")?;
        // Anybody can sign with an empty key.
        if password.is_empty() {
            return Err("the issuer's password is empty");
        }

        let verified = match head.unwrap_or_default().alg.as_str() {
            "HS256" => mac::<Hmac<Sha256>>(password, signed).verify_slice(&signature),
            "HS384" => mac::<Hmac<Sha384>>(password, signed).verify_slice(&signature),
            "HS512" => mac::<Hmac<Sha512>>(password, signed).verify_slice(&signature),
            _ => return Err("unexpected token signing method (not HMAC)"),
        };
        verified.map_err(|_| "signature is invalid")?;

        if claims.expires_at.is_some_and(|at| now >= at) {
            return Err("token is expired");
        }
        if claims.issued_at.is_some_and(|at| now < at) {
            return Err("token used before issued");
        }
        if claims.not_before.is_some_and(|at| now < at) {
            return Err("token is not valid yet");
        }

        Ok(claims.issuer)
    }
}

/// Returns a [`Reject`] whose responses have a body built by `document`, a challenge and the
/// `custom` headers.
pub(crate) fn reject(custom: Arc<[(HeaderName, HeaderValue)]>, document: Document) -> Reject {
    Arc::new(move |refusal| {
        let challenges: &[HeaderValue] = match refusal {
            Refusal::Missing => &[BEARER, BASIC],
            Refusal::WrongPassword => &[BASIC],
            Refusal::BadToken | Refusal::BadScopedToken(_) => &[BAD_TOKEN],
            Refusal::WrongPath | Refusal::Forbidden(_) => &[],
        };

        let (status, message) = refusal.status_and_message();
        let mut response = respond::document(status, document(status, &message));
        for challenge in challenges {
            response
                .headers_mut()
                .append(WWW_AUTHENTICATE, challenge.clone());
        }
        respond::add_custom(&mut response, &custom);
        response
    })
}

/// The password of a `Basic` header, or the token of a `Bearer` header.
pub(crate) fn password_or_token(line: &[u8]) -> Option<String> {
    let secret = match basic(line) {
        Some((_, password)) => password,
        None => after_scheme(line, b"bearer ")?.trim_ascii().to_vec(),
    };
    Some(String::from_utf8_lossy(&secret).into_owned())
}

/// Returns the rest of a header value after `scheme`, which must be lower case and end in a space.
/// Ignores case.
fn after_scheme<'a>(line: &'a [u8], scheme: &[u8]) -> Option<&'a [u8]> {
    let (start, rest) = line.split_at_checked(scheme.len())?;
    start.eq_ignore_ascii_case(scheme).then_some(rest)
}

/// Decodes the user name and password of a `Basic` header value. Returns `None` for any other or
/// malformed value.
fn basic(line: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let mut user = STANDARD.decode(after_scheme(line, b"basic ")?).ok()?;
    let colon = user.iter().position(|byte| *byte == b':')?;
    let password = user.split_off(colon + 1);
    user.pop();
    Some((user, password))
}

fn digest(text: impl AsRef<[u8]>) -> Vec<u8> {
    Sha256::digest(text).to_vec()
}

#[allow(clippy::expect_used, reason = "HMAC takes keys of any length")]
fn mac<M: Mac + hmac::digest::KeyInit>(password: &str, signed: impl AsRef<[u8]>) -> M {
    let mut mac = M::new_from_slice(password.as_bytes()).expect("HMAC takes keys of any length");
    mac.update(signed.as_ref());
    mac
}

fn now() -> i64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}

/// A JWT header. Keys are case-sensitive, and an `alg` that is not a string is treated as missing.
#[derive(Default)]
struct JwtHeader {
    alg: String,
}

impl<'de> Deserialize<'de> for JwtHeader {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = BTreeMap::<String, serde_json::Value>::deserialize(deserializer)?;
        let alg = fields
            .get("alg")
            .and_then(serde_json::Value::as_str)
            .unwrap_or_default()
            .to_owned();
        Ok(Self { alg })
    }
}

/// The JWT claims that verification uses. Times are Unix seconds.
#[derive(Default)]
struct Claims {
    issuer: String,
    expires_at: Option<i64>,
    not_before: Option<i64>,
    issued_at: Option<i64>,
}

impl<'de> Deserialize<'de> for Claims {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ClaimsVisitor)
    }
}

/// Decodes JWT claims as Go does: names are case-insensitive, the last duplicate wins, and `null`
/// is accepted.
struct ClaimsVisitor;

impl<'de> Visitor<'de> for ClaimsVisitor {
    type Value = Claims;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("claims")
    }

    fn visit_unit<E>(self) -> Result<Claims, E> {
        Ok(Claims::default())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Claims, A::Error> {
        let mut claims = Claims::default();
        while let Some(mut key) = map.next_key::<String>()? {
            key.make_ascii_lowercase();
            match key.as_str() {
                "iss" => {
                    if let Some(issuer) = map.next_value()? {
                        claims.issuer = issuer;
                    }
                }
                "sub" | "jti" => {
                    map.next_value::<Option<String>>()?;
                }
                "aud" => {
                    map.next_value::<Option<Audience>>()?;
                }
                "exp" => claims.expires_at = map.next_value::<Option<Seconds>>()?.map(|at| at.0),
                "nbf" => claims.not_before = map.next_value::<Option<Seconds>>()?.map(|at| at.0),
                "iat" => claims.issued_at = map.next_value::<Option<Seconds>>()?.map(|at| at.0),
                _ => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(claims)
    }
}

/// The JWT `aud` claim: a string or a list of strings.
#[derive(Deserialize)]
#[serde(untagged)]
enum Audience {
    One(#[allow(dead_code, reason = "only the type is validated")] String),
    Many(#[allow(dead_code, reason = "only the type is validated")] Vec<String>),
}

/// A JWT timestamp: a number or a numeric string, rounded down. A value that overflows 64 bits
/// becomes `i64::MIN`, as in Go.
struct Seconds(i64);

impl<'de> Deserialize<'de> for Seconds {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let seconds = match serde_json::Value::deserialize(deserializer)? {
            serde_json::Value::Number(number) => number.as_f64(),
            serde_json::Value::String(text) if text.trim() == text => {
                serde_json::from_str::<serde_json::Number>(&text)
                    .ok()
                    .and_then(|number| number.as_f64())
            }
            _ => None,
        };
        let seconds = seconds
            .ok_or_else(|| serde::de::Error::custom("not a number"))?
            .floor();

        #[allow(
            clippy::cast_possible_truncation,
            reason = "within the range of an i64"
        )]
        let fits = seconds.abs() < 9.2e18;
        Ok(Self(if fits { seconds as i64 } else { i64::MIN }))
    }
}

#[cfg(test)]
mod tests;
