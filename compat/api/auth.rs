//! Basic authentication and JWTs. (Go: `api/common/api.go`, `authHandler`)
//!
//! A JWT's issuer is a user name, and its HMAC key is that user's password. To prevent timing
//! attacks, names and passwords are compared by digest, in constant time, and always against every
//! configured user. Tokens are issued here, because the crate `jsonwebtoken` orders the keys of the
//! header otherwise than Go, which would change each user's token.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::access::{Refusal, Reject};
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, PAD, URL_SAFE_NO_PAD};
use base64::{Engine as _, alphabet};
use bytes::Bytes;
use cluster_http::conn::Request;
use cluster_http::respond::{self, Response};
use cluster_types::go::json;
use hmac::{Hmac, KeyInit as _, Mac as _};
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::{Error as JwtError, ErrorKind};
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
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
        sign(&signed, password)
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
    fn verify(&self, token: &[u8], now: f64) -> Result<String, JwtError> {
        // The issuer selects the key. The crate refuses an empty one, with which anybody can sign.
        let unverified = Claims::parse(insecure_decode_claims(token)?)?;
        let password = self.passwords.get(&unverified.iss);
        let password = password.ok_or(ErrorKind::InvalidIssuer)?;
        let key = DecodingKey::from_secret(password.as_bytes())?;

        // The crate has no check of `iat`, and lets a token work a second longer than Go.
        let validation = Validation {
            algorithms: vec![Algorithm::HS256, Algorithm::HS384, Algorithm::HS512],
            required_spec_claims: HashSet::new(),
            validate_aud: false,
            validate_exp: false,
            ..Validation::default()
        };
        let claims = Claims::parse(jsonwebtoken::decode(token, &key, &validation)?.claims)?;

        let is_future = |time: f64| now < time.floor();
        if !claims.exp.is_none_or(is_future) {
            return Err(ErrorKind::ExpiredSignature.into());
        }
        if claims.iat.is_some_and(is_future) || claims.nbf.is_some_and(is_future) {
            return Err(ErrorKind::ImmatureSignature.into());
        }
        Ok(claims.iss)
    }
}

/// The claims of a JWT that verification uses. Times are Unix seconds.
#[derive(Deserialize)]
struct Claims {
    #[serde(default)]
    iss: String,
    exp: Option<f64>,
    nbf: Option<f64>,
    iat: Option<f64>,
}

impl Claims {
    /// Ignores the case of names, as Go does. Otherwise a token with `Exp` would never expire.
    fn parse(claims: BTreeMap<String, serde_json::Value>) -> serde_json::Result<Self> {
        let claims = claims.into_iter();
        let claims = claims.map(|(name, value)| (name.to_ascii_lowercase(), value));
        serde_json::from_value(claims.collect())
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

        let error = refusal.to_error();
        let status = error.status();
        let mut response = respond::document(status, document(status, &error.message));
        response.extensions_mut().insert(error.code);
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

/// Appends the HS256 signature to the header and the claims of a JWT.
#[allow(clippy::expect_used, reason = "HMAC takes keys of any length")]
fn sign(signed: &str, password: &str) -> String {
    let mac = Hmac::<Sha256>::new_from_slice(password.as_bytes());
    let mac = mac.expect("HMAC takes keys of any length");
    let signature = mac.chain_update(signed).finalize().into_bytes();
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
}

fn now() -> f64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap_or_default().as_secs_f64()
}

#[cfg(test)]
mod tests;
