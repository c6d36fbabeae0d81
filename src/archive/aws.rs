//! Reads the settings of an S3 client from AWS's environment variables and shared files.
//!
//! The crate `aws-config` would replace about 130 lines of this file, but it adds 25 crates with
//! about 200,000 lines to the build.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::{Certificate, ClientOptions, RetryConfig};

/// How long one request may take. It allows a CAR file to pass a link of about 1 Mbit/s beside two
/// others.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);

/// The variables that are passed on to the client, without their prefix `AWS_`. The others are read
/// below.
const PASSED_ON: [&str; 34] = [
    "ALLOW_HTTP",
    "ALLOW_INVALID_CERTIFICATES",
    "CHECKSUM_ALGORITHM",
    "CONNECT_TIMEOUT",
    "DEFAULT_CONTENT_TYPE",
    "DISABLE_SYSTEM_CERTIFICATES",
    "ENDPOINT_URL_STS",
    "HTTP1_ONLY",
    "HTTP2_KEEP_ALIVE_INTERVAL",
    "HTTP2_KEEP_ALIVE_TIMEOUT",
    "HTTP2_KEEP_ALIVE_WHILE_IDLE",
    "HTTP2_MAX_FRAME_SIZE",
    "HTTP2_ONLY",
    "IMDSV1_FALLBACK",
    "METADATA_ENDPOINT",
    "POOL_IDLE_TIMEOUT",
    "POOL_MAX_IDLE_PER_HOST",
    "PROXY_CA_CERTIFICATE",
    "PROXY_EXCLUDES",
    "PROXY_URL",
    "RANDOMIZE_ADDRESSES",
    "READ_TIMEOUT",
    "REQUEST_PAYER",
    "ROLE_SESSION_NAME",
    "S3_EXPRESS",
    "SERVER_SIDE_ENCRYPTION",
    "SSE_BUCKET_KEY_ENABLED",
    "SSE_CUSTOMER_KEY_BASE64",
    "SSE_KMS_KEY_ID",
    "TIMEOUT",
    "UNSIGNED_PAYLOAD",
    "USER_AGENT",
    "USE_DUALSTACK_ENDPOINT",
    "VIRTUAL_HOSTED_STYLE_REQUEST",
];

/// Sets of variables with which a platform hands out temporary credentials. All variables of a set
/// are needed.
const PLATFORM_VARIABLES: [&[(&str, Key)]; 3] = [
    &[
        ("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile),
        ("AWS_ROLE_ARN", Key::RoleArn),
    ],
    &[(
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        Key::ContainerCredentialsRelativeUri,
    )],
    &[
        (
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            Key::ContainerCredentialsFullUri,
        ),
        (
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            Key::ContainerAuthorizationTokenFile,
        ),
    ],
];

/// The settings of static credentials: their keys in a profile, which in upper case are their
/// variables.
const STATIC_KEYS: [(&str, Key); 3] = [
    ("aws_access_key_id", Key::AccessKeyId),
    ("aws_secret_access_key", Key::SecretAccessKey),
    ("aws_session_token", Key::Token),
];

/// The variables with the server's URL, in order of precedence.
const ENDPOINT_VARIABLES: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];

/// Why the settings cannot be used. No variant holds a value that may be secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the AWS region {0:?} is invalid")]
    Region(String),
    #[error("the S3 endpoint must be a URL without credentials, such as https://s3.example.org")]
    Endpoint,
    #[error("cannot read the CA bundle {0}: {1}")]
    CaBundle(String, Box<dyn std::error::Error + Send + Sync>),
    #[error("{0} has no effect unless AWS_SERVER_SIDE_ENCRYPTION is set, for example to aws:kms")]
    NoEncryption(String),
    #[error("cannot use {0}: {1}")]
    Variable(String, object_store::Error),
    #[error(
        "no AWS credentials were found; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
         AWS_PROFILE to a profile with keys, or AWS_EC2_METADATA_DISABLED=false for the role of \
         an EC2 instance"
    )]
    NoCredentials,
    #[error("AWS credentials need both an access key ID and a secret access key")]
    IncompleteCredentials,
    #[error("the AWS credentials contain a line break or another invalid character")]
    InvalidCredentials,
    #[error("cannot read {0}: {1}")]
    Unreadable(PathBuf, std::io::Error),
    #[error("the AWS profile {0:?} is neither in the credentials file nor in the config file")]
    NoProfile(String),
    #[error(
        "the AWS profile {0:?} uses {1}, which is not supported; set the variables that \
         \"aws configure export-credentials --format env\" prints"
    )]
    UnsupportedKey(String, &'static str),
    #[error(
        "the AWS profile has its S3 endpoint in {0}, which is not supported; set \
         AWS_ENDPOINT_URL to the server of the archive"
    )]
    ServicesSection(String),
}

/// Looks up an environment variable.
pub type Env<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Returns the settings for a bucket, and the secrets that must not appear in output. Performs
/// blocking I/O.
pub(crate) fn configure(
    bucket: &str,
    env: Env<'_>,
) -> Result<(AmazonS3Builder, Vec<String>), Error> {
    let env = |name: &str| env(name).filter(|value| !value.is_empty());
    let profile = read_profile(&env)?;
    let setting = |variables: &[&str], key: &str| {
        variables
            .iter()
            .find_map(|name| env(name))
            .or_else(|| profile.get(key).cloned())
    };

    let mut options = ClientOptions::new().with_timeout(REQUEST_TIMEOUT);
    if let Some(path) = setting(&["AWS_CA_BUNDLE"], "ca_bundle") {
        for certificate in read_ca_bundle(&path)? {
            options = options.with_root_certificate(certificate);
        }
    }

    // The client's own retries cannot tell a bad object from an outage, and ignore `Retry-After`.
    let retry = RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    };
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_retry(retry)
        .with_disable_bulk_delete(true);

    if let Some(region) = setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region") {
        if !is_plain(&region, "-_.") {
            return Err(Error::Region(region));
        }
        builder = builder.with_region(region);
    }

    if let Some(url) = setting(&ENDPOINT_VARIABLES, "endpoint_url") {
        // The value is not quoted, because it may contain a password.
        let is_url = url
            .parse::<http::Uri>()
            .is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")));
        if !is_url || url.contains('@') {
            return Err(Error::Endpoint);
        }

        options = options.with_allow_http(url.starts_with("http://"));
        let is_virtual = env("AWS_VIRTUAL_HOSTED_STYLE_REQUEST").is_some_and(|value| is_on(&value));
        let endpoint = if is_virtual {
            with_bucket(&url, bucket)
        } else {
            url
        };
        builder = builder.with_endpoint(endpoint);
    }
    builder = builder.with_client_options(options);

    let mut secrets: Vec<String> = ["AWS_SSE_CUSTOMER_KEY_BASE64", "AWS_PROXY_URL"]
        .into_iter()
        .filter_map(env)
        .collect();
    let builder = with_passed_on(builder, &env)?;
    let builder = with_credentials(builder, &env, &profile, &mut secrets)?;
    Ok((builder, secrets))
}

fn read_ca_bundle(path: &str) -> Result<Vec<Certificate>, Error> {
    let unreadable = |cause| Error::CaBundle(path.to_owned(), cause);
    let pem = std::fs::read(path).map_err(|cause| unreadable(cause.into()))?;
    Certificate::from_pem_bundle(&pem).map_err(|cause| unreadable(cause.into()))
}

/// Returns whether the client takes the value of a variable for `true`.
pub(crate) fn is_on(value: &str) -> bool {
    ["1", "true", "on", "yes", "y"].contains(&value.to_ascii_lowercase().as_str())
}

/// Adds those of the [`PASSED_ON`] variables that are set.
fn with_passed_on(mut builder: AmazonS3Builder, env: Env<'_>) -> Result<AmazonS3Builder, Error> {
    for name in PASSED_ON.map(|name| format!("AWS_{name}")) {
        let Some(value) = env(&name) else { continue };
        if name.starts_with("AWS_SSE_") && env("AWS_SERVER_SIDE_ENCRYPTION").is_none() {
            return Err(Error::NoEncryption(name));
        }

        let key = name
            .to_ascii_lowercase()
            .parse()
            .map_err(|cause| Error::Variable(name, cause))?;
        builder = builder.with_config(key, value);
    }
    Ok(builder)
}

/// Adds the first credentials that are found: the keys in the variables, the keys in the profile,
/// or a platform's. The keys are added to `secrets`.
fn with_credentials(
    mut builder: AmazonS3Builder,
    env: Env<'_>,
    profile: &HashMap<String, String>,
    secrets: &mut Vec<String>,
) -> Result<AmazonS3Builder, Error> {
    let of_variables = STATIC_KEYS.map(|(name, _)| env(&name.to_ascii_uppercase()));
    let of_profile = STATIC_KEYS.map(|(name, _)| profile.get(name).cloned());
    let static_values = [of_variables, of_profile]
        .into_iter()
        .find(|[id, key, _]| id.is_some() || key.is_some());
    if let Some(values) = static_values {
        check_static_credentials(&values)?;
        for ((_, key), value) in STATIC_KEYS.into_iter().zip(&values) {
            if let Some(value) = value {
                builder = builder.with_config(key, value);
            }
        }
        secrets.extend(values.into_iter().flatten());
        return Ok(builder);
    }

    for variables in PLATFORM_VARIABLES {
        let values: Option<Vec<_>> = variables
            .iter()
            .map(|(name, key)| Some((*key, env(name)?)))
            .collect();
        if let Some(values) = values {
            for (key, value) in values {
                builder = builder.with_config(key, value);
            }
            return Ok(builder);
        }
    }

    // Without credentials the client asks the instance metadata service, which hangs outside EC2.
    if env("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("false")) {
        return Ok(builder);
    }
    Err(Error::NoCredentials)
}

/// Checks the values of the [`STATIC_KEYS`].
fn check_static_credentials(values: &[Option<String>; 3]) -> Result<(), Error> {
    let [id, key, _] = values;
    if id.is_none() || key.is_none() {
        return Err(Error::IncompleteCredentials);
    }

    let mut characters = values.iter().flatten().flat_map(|value| value.chars());
    if characters.any(|c| !c.is_ascii() || c.is_ascii_control()) {
        return Err(Error::InvalidCredentials);
    }
    Ok(())
}

/// Returns the URL of a bucket with virtual-hosted addressing. The client expects it in place of
/// the server's.
fn with_bucket(url: &str, bucket: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else {
        return url.to_owned();
    };

    let host = rest.split([':', '/']).next().unwrap_or_default();
    let is_domain = host.contains('.') && host.parse::<std::net::IpAddr>().is_err();
    let has_bucket = format!("{host}.").starts_with(&format!("{bucket}."));
    let rest = rest.trim_end_matches('/');

    if is_domain && !has_bucket {
        format!("{scheme}://{bucket}.{rest}")
    } else {
        format!("{scheme}://{rest}")
    }
}

/// Returns whether a name has only ASCII letters, digits and the `allowed` characters.
pub(crate) fn is_plain(name: &str, allowed: &str) -> bool {
    !name.is_empty()
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || allowed.contains(c))
}

/// Returns the settings of the chosen profile. The credentials file takes precedence over the
/// config file.
fn read_profile(env: Env<'_>) -> Result<HashMap<String, String>, Error> {
    let chosen = env("AWS_PROFILE").or_else(|| env("AWS_DEFAULT_PROFILE"));
    let name = chosen.as_deref().unwrap_or("default");
    let mut settings = HashMap::new();
    let mut is_found = false;

    for (variable, file) in [
        ("AWS_CONFIG_FILE", "config"),
        ("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
    ] {
        let in_home = || Some(PathBuf::from(env("HOME")?).join(".aws").join(file));
        let Some(path) = env(variable).map(PathBuf::from).or_else(in_home) else {
            continue;
        };

        match std::fs::read(&path) {
            Ok(bytes) => {
                let text = cluster_types::text::decode(bytes, &path.display().to_string());
                is_found |= parse_profile(&text, name, &mut settings);
                if let Some(services) = settings.get("services") {
                    check_services(&text, services, env)?;
                }
            }
            Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => {}
            // A service may be kept out of its home directory, and need nothing there.
            Err(_) if env(variable).is_none() && env("AWS_ACCESS_KEY_ID").is_some() => {}
            Err(cause) => return Err(Error::Unreadable(path, cause)),
        }
    }

    if chosen.is_some() && !is_found {
        return Err(Error::NoProfile(name.to_owned()));
    }

    let unsupported = [
        "role_arn",
        "credential_process",
        "sso_session",
        "sso_start_url",
    ];
    let used = unsupported
        .into_iter()
        .find(|key| settings.contains_key(*key));
    if let Some(key) = used
        && env("AWS_ACCESS_KEY_ID").is_none()
    {
        return Err(Error::UnsupportedKey(name.to_owned(), key));
    }

    Ok(settings)
}

/// Fails if a `services` section chooses the S3 server, because the archive would go to another one.
fn check_services(text: &str, name: &str, env: Env<'_>) -> Result<(), Error> {
    let heading = format!("[services {name}]");
    let has_s3 = text
        .lines()
        .map(str::trim)
        .skip_while(|line| !line.starts_with(&heading))
        .skip(1)
        .take_while(|line| !line.starts_with('['))
        .any(|line| line.trim_end_matches([' ', '=']) == "s3");

    if has_s3 && ENDPOINT_VARIABLES.iter().all(|name| env(name).is_none()) {
        return Err(Error::ServicesSection(heading));
    }
    Ok(())
}

/// Adds the settings of a profile in an INI file, and returns whether the file has that profile.
fn parse_profile(text: &str, name: &str, settings: &mut HashMap<String, String>) -> bool {
    let mut is_found = false;
    let mut is_inside = false;
    for line in text.lines().map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let profile = section.trim().strip_prefix("profile ").unwrap_or(section);
            is_inside = profile.trim() == name;
            is_found |= is_inside;
        } else if let Some((key, value)) = line.split_once('=')
            && is_inside
            && !line.starts_with(['#', ';'])
            && !value.trim().is_empty()
        {
            settings.insert(key.trim().to_ascii_lowercase(), value.trim().to_owned());
        }
    }

    is_found
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// Returns the access key ID, the region and the endpoint. No client is built, so nothing is
    /// contacted.
    fn settings(variables: &[(&str, &str)]) -> Result<[String; 3], Error> {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join(".aws");
        std::fs::create_dir(&dir).unwrap();
        let credentials = "[default]\r\naws_access_key_id=A\r\naws_secret_access_key = a\r\n\
                           [cold]\n# aws_access_key_id = X\nAWS_ACCESS_KEY_ID = B\naws_secret_access_key = b=\n";
        std::fs::write(dir.join("credentials"), credentials).unwrap();
        let config = "[profile cold]\nregion = eu-1\nendpoint_url = http://127.0.0.1:1\n\
                      [profile own]\nservices = a\n[services a]\ns3 =\n  endpoint_url = x\n\
                      [profile sso]\nsso_session = s\n[profile empty]\n";
        std::fs::write(dir.join("config"), config).unwrap();
        let env = |name: &str| match name {
            "HOME" => Some(home.path().display().to_string()),
            _ => variables
                .iter()
                .find(|(key, _)| *key == name)
                .map(|(_, value)| (*value).to_owned()),
        };
        let (builder, _) = configure("bucket", &env)?;
        Ok([Key::AccessKeyId, Key::Region, Key::Endpoint]
            .map(|key| builder.get_config_value(&key).unwrap_or_default()))
    }

    #[test]
    fn variables_take_precedence_over_the_chosen_profile() {
        assert_eq!(settings(&[]).unwrap(), ["A", "", ""]);
        assert_eq!(
            settings(&[("AWS_PROFILE", "cold")]).unwrap(),
            ["B", "eu-1", "http://127.0.0.1:1"]
        );
        let keys = [
            ("AWS_ACCESS_KEY_ID", "C"),
            ("AWS_SECRET_ACCESS_KEY", "c"),
            ("AWS_REGION", "us-2"),
        ];
        let variables = [&keys[..], &[("AWS_PROFILE", "cold")]].concat();
        assert_eq!(
            settings(&variables).unwrap(),
            ["C", "us-2", "http://127.0.0.1:1"]
        );
    }

    #[test]
    fn other_settings_reach_the_client() {
        for name in PASSED_ON.map(|name| format!("AWS_{name}")) {
            let given = [
                &name[..],
                "AWS_ACCESS_KEY_ID",
                "AWS_SECRET_ACCESS_KEY",
                "AWS_SERVER_SIDE_ENCRYPTION",
            ];
            let (builder, _) =
                configure("bucket", &|name| given.contains(&name).then(|| "x".into())).unwrap();
            let key = name.to_ascii_lowercase().parse().unwrap();
            assert_eq!(
                builder.get_config_value(&key).as_deref(),
                Some("x"),
                "{name}"
            );
        }
        for url in ["https://s3.example.org/", "https://bucket.s3.example.org"] {
            let variables = [
                ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true"),
                ("AWS_ENDPOINT_URL", url),
            ];
            assert_eq!(
                settings(&variables).unwrap()[2],
                "https://bucket.s3.example.org"
            );
        }
    }

    #[test]
    fn unusable_settings_are_refused_without_quoting_secrets() {
        for (variable, expected) in [
            (("AWS_PROFILE", "typo"), "\"typo\" is neither"),
            (
                ("AWS_SSE_CUSTOMER_KEY_BASE64", "hunter2"),
                "AWS_SERVER_SIDE_ENCRYPTION",
            ),
            (("AWS_PROFILE", "own"), "[services a]"),
            (("AWS_PROFILE", "sso"), "sso_session"),
            (("AWS_PROFILE", "empty"), "no AWS credentials"),
            (("AWS_SECRET_ACCESS_KEY", "hunter2"), "need both"),
            (
                ("AWS_ENDPOINT_URL", "https://me:hunter2@localhost"),
                "without credentials",
            ),
        ] {
            let message = settings(&[variable]).unwrap_err().to_string();
            assert!(
                message.contains(expected) && !message.contains("hunter2"),
                "{message}"
            );
        }
    }

    #[test]
    fn settings_of_other_profiles_are_never_taken() {
        let lines = [
            "[a]",
            "[profile a]",
            "[b]",
            "[ab]",
            "[",
            "=",
            "",
            "é",
            "#k=c",
            "k=",
            "k",
        ];
        let mut rng = StdRng::seed_from_u64(57);
        for _ in 0..500 {
            let mut text = String::new();
            let mut expected = None;
            let mut is_inside = false;
            for n in 0..rng.random_range(0..12) {
                let line = lines[rng.random_range(0..lines.len())];
                is_inside = if line.ends_with(']') {
                    line.ends_with("a]")
                } else {
                    is_inside
                };
                expected = if is_inside {
                    Some(n.to_string())
                } else {
                    expected
                };
                text += &format!("{line}\n k = {n}\n");
            }
            let mut settings = HashMap::new();
            assert_eq!(
                parse_profile(&text, "a", &mut settings),
                expected.is_some(),
                "{text}"
            );
            assert_eq!(settings.get("k"), expected.as_ref(), "{text}");
        }
    }
}
