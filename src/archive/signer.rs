//! Adds the headers that the S3 client cannot send, and then signs the request.
//!
//! Object Lock requires a checksum on each upload. `Content-MD5` is the only one that all providers
//! accept, but the client has no option for it. Amazon refuses that header unless it is signed, so
//! the client leaves its requests unsigned, and no layer below this one changes them.
//!
//! ```text
//! S3 client ──► signer ──► transport ──► HTTP client
//! ```

use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use futures::TryStreamExt as _;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use http_body_util::BodyExt as _;
use md5::{Digest as _, Md5};
use object_store::ClientOptions;
use object_store::aws::{
    AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, AwsAuthorizer, AwsCredentialProvider,
};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use sha2::Sha256;

use crate::aws::is_on;
use crate::retry::Fault;
use crate::transport::Transport;

/// The region that the client assumes if none is set.
const DEFAULT_REGION: &str = "us-east-1";

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Builds an S3 client whose requests are signed, and then sent through `http`.
pub(crate) fn build_client(
    builder: AmazonS3Builder,
    http: impl HttpConnector,
) -> Result<AmazonS3, BoxError> {
    // This client checks the settings and obtains the credentials. Its requests for them must not
    // pass the signer.
    let transport = Transport(Arc::new(http));
    let plain = builder
        .clone()
        .with_http_connector(transport.clone())
        .build()?;

    // A directory bucket has no `Content-MD5`, and only the client has the keys of its sessions.
    if is_enabled(&builder, Key::S3Express) {
        return Ok(plain);
    }

    let signer = Signer {
        settings: Arc::new(Settings::new(&builder, Arc::clone(plain.credentials()))?),
        next: transport,
    };
    let builder = builder
        .with_credentials(Arc::clone(plain.credentials()))
        .with_skip_signature(true)
        .with_http_connector(signer);
    Ok(builder.build()?)
}

/// Wraps an HTTP client, or the connector that makes one.
#[derive(Debug)]
struct Signer<T> {
    settings: Arc<Settings>,
    next: T,
}

impl<T: HttpConnector> HttpConnector for Signer<T> {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Signer {
            settings: Arc::clone(&self.settings),
            next: self.next.connect(options)?,
        }))
    }
}

#[async_trait]
impl HttpService for Signer<HttpClient> {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let settings = &self.settings;
        let is_upload = request.method() == Method::PUT;

        if is_upload && settings.adds_md5 {
            let digest = hash_body(&request, md5_of).await?;
            let value = HeaderValue::try_from(BASE64.encode(digest))
                .map_err(|cause| HttpError::new(HttpErrorKind::InvalidRequest, cause))?;
            request.headers_mut().insert("content-md5", value);
        }
        if is_completion(&request) {
            request
                .headers_mut()
                .extend(settings.completion_headers.clone());
        }

        // The authorizer hashes the bodies of the other requests itself.
        let payload_hash = if is_upload && settings.signs_payload {
            Some(hash_body(&request, sha256_of).await?)
        } else {
            None
        };

        let credential = settings
            .credentials
            .get_credential()
            .await
            .map_err(to_http_error)?;
        AwsAuthorizer::new(&credential, "s3", &settings.region)
            .with_sign_payload(settings.signs_payload)
            .with_request_payer(settings.requester_pays)
            .try_authorize(&mut request, payload_hash.as_deref())
            .map_err(to_http_error)?;

        self.next.execute(request).await
    }
}

#[derive(Debug)]
struct Settings {
    credentials: AwsCredentialProvider,
    region: String,
    signs_payload: bool,
    requester_pays: bool,
    /// False if the user has chosen another checksum, which the client adds.
    adds_md5: bool,
    /// The headers that the client omits when it completes a multipart upload.
    completion_headers: HeaderMap,
}

impl Settings {
    fn new(
        builder: &AmazonS3Builder,
        credentials: AwsCredentialProvider,
    ) -> Result<Self, BoxError> {
        let region = builder.get_config_value(&Key::Region);
        let payer = builder
            .get_config_value(&Key::RequestPayer)
            .unwrap_or_default();
        let adds_md5 = builder.get_config_value(&Key::Checksum).is_none();

        // Amazon needs the customer's key to complete an upload that has a checksum algorithm.
        let completion_headers = if adds_md5 {
            HeaderMap::new()
        } else {
            customer_key_headers(builder)?
        };

        Ok(Self {
            credentials,
            region: region.unwrap_or_else(|| DEFAULT_REGION.to_owned()),
            signs_payload: !is_enabled(builder, Key::UnsignedPayload),
            requester_pays: is_on(&payer) || payer.eq_ignore_ascii_case("requester"),
            adds_md5,
            completion_headers,
        })
    }
}

fn is_enabled(builder: &AmazonS3Builder, key: Key) -> bool {
    builder
        .get_config_value(&key)
        .is_some_and(|value| is_on(&value))
}

/// Returns the headers of SSE-C, or none if it is not used.
fn customer_key_headers(builder: &AmazonS3Builder) -> Result<HeaderMap, BoxError> {
    let encryption = builder.get_config_value(&"aws_server_side_encryption".parse()?);
    let key = builder.get_config_value(&"aws_sse_customer_key_base64".parse()?);
    let (Some("sse-c"), Some(key)) = (encryption.as_deref(), key.as_deref()) else {
        return Ok(HeaderMap::new());
    };

    let key_md5 = BASE64.encode(Md5::digest(BASE64.decode(key)?));
    let mut headers = HeaderMap::new();
    for (suffix, value) in [("algorithm", "AES256"), ("key", key), ("key-md5", &key_md5)] {
        let name = HeaderName::try_from(format!("x-amz-server-side-encryption-customer-{suffix}"))?;
        let mut value = HeaderValue::try_from(value)?;
        value.set_sensitive(true);
        headers.insert(name, value);
    }
    Ok(headers)
}

/// Returns whether a request completes a multipart upload.
fn is_completion(request: &HttpRequest) -> bool {
    let query = request.uri().query().unwrap_or_default();
    request.method() == Method::POST && query.starts_with("uploadId=")
}

/// Hashes the body of a request on another thread.
async fn hash_body(
    request: &HttpRequest,
    hash: fn(&[Bytes]) -> Vec<u8>,
) -> Result<Vec<u8>, HttpError> {
    let body = request.body().clone();
    let chunks: Vec<Bytes> = body.into_data_stream().try_collect().await?;

    tokio::task::spawn_blocking(move || hash(&chunks))
        .await
        .map_err(|cause| HttpError::new(HttpErrorKind::Interrupted, cause))
}

fn md5_of(chunks: &[Bytes]) -> Vec<u8> {
    let hasher = chunks.iter().fold(Md5::new(), Md5::chain_update);
    hasher.finalize().to_vec()
}

fn sha256_of(chunks: &[Bytes]) -> Vec<u8> {
    let hasher = chunks.iter().fold(Sha256::new(), Sha256::chain_update);
    hasher.finalize().to_vec()
}

/// Wraps an error so that [`Fault::of`] still knows whether a retry can succeed.
fn to_http_error(cause: object_store::Error) -> HttpError {
    let kind = match Fault::of(&cause, false) {
        (Fault::Permanent, _) => HttpErrorKind::InvalidRequest,
        _ => HttpErrorKind::Request,
    };
    HttpError::new(kind, cause)
}
