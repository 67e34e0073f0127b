//! Creates an object store from a URL and environment variables.

use std::env;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use ::url::Url;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};
use rustls::crypto::CryptoProvider;

use crate::error::ArchiveError;
use crate::request::explain;

const KINDS: &str =
    "expected s3://bucket/prefix, gs://bucket/prefix, az://container/prefix or a directory path";
const HAS_CREDENTIALS: &str =
    "the URL must not contain credentials or a query; pass credentials in environment variables";
const NO_PROVIDER: &str = "no rustls crypto provider is installed; enable the `tls-ring` feature \
    of littleraft-archive, or call `CryptoProvider::install_default` first";

/// A store, and its path if it is a local directory.
type StoreAndPath = (Arc<dyn ObjectStore>, Option<PathBuf>);

pub(crate) fn store(url: &str) -> Result<StoreAndPath, ArchiveError> {
    parse(url).map_err(|error| ArchiveError::Url {
        url: redact(url),
        reason: explain(&*error),
    })
}

/// Hides the credentials and the query of a URL, which may be malformed.
fn redact(url: &str) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + "://".len()));
    let (before, after) = rest.split_once('?').unwrap_or((rest, ""));
    let query = if after.is_empty() { "" } else { "?***" };
    match before.rsplit_once('@') {
        // Hide everything after the scheme, because the `?` may be part of a password, or the `@`
        // may be part of a token in the query.
        _ if after.contains('@') => format!("{scheme}***"),
        Some((_, location)) => format!("{scheme}***@{location}{query}"),
        None => format!("{scheme}{before}{query}"),
    }
}

fn parse(text: &str) -> Result<StoreAndPath, Box<dyn Error>> {
    // `s3:/bucket` is a typo rather than a directory.
    let has_scheme = text
        .split('/')
        .next()
        .is_some_and(|first| first.contains(':'));
    // On Windows, an absolute path starts with a drive letter and a colon.
    if !has_scheme || Path::new(text).is_absolute() {
        return directory(Path::new(text));
    }
    let url = Url::parse(text)?;
    // Azure URLs have the form `container@account`, so a user name is allowed in those URLs. Also
    // check the port, because a password that contains a slash is parsed as a port.
    let has_user = !url.username().is_empty() && url.scheme() != "az";
    let has_password = url.password().is_some() || (url.port().is_some() && text.contains('@'));
    if has_user || has_password || url.query().is_some() {
        return Err(HAS_CREDENTIALS.into());
    }
    if url.scheme() == "file" {
        return directory(&url.to_file_path().map_err(|()| "expected file:///PATH")?);
    }
    let prefix = object_store::path::Path::from_url_path(url.path())?;
    Ok((Arc::new(PrefixStore::new(cloud(&url)?, prefix)), None))
}

fn directory(path: &Path) -> Result<StoreAndPath, Box<dyn Error>> {
    let path = std::path::absolute(path)?;
    let path = path.canonicalize().unwrap_or(path);
    let files = LocalFileSystem::new()
        .with_fsync(true)
        .with_automatic_cleanup(true);
    let prefix = object_store::path::Path::from_absolute_path(&path)?;
    Ok((Arc::new(PrefixStore::new(files, prefix)), Some(path)))
}

fn cloud(url: &Url) -> Result<Box<dyn ObjectStore>, Box<dyn Error>> {
    // Use fewer retries than the default, which would delay the report of a failing store by three
    // minutes.
    let retry = RetryConfig {
        max_retries: 3,
        retry_timeout: Duration::from_secs(10),
        ..RetryConfig::default()
    };
    // The client's timeout is the same for all object sizes, so `request.rs` has its own.
    let timeout = ClientConfigKey::Timeout;
    let never = "1day";
    ensure_crypto_provider()?;
    Ok(match (url.scheme(), url.host_str().is_some_and(is_name)) {
        ("s3", true) => {
            check_variables::<AmazonS3ConfigKey>("AWS_")?;
            let store = s3().with_url(url.as_str());
            let store = store.with_config(AmazonS3ConfigKey::Client(timeout), never);
            Box::new(store.with_retry(retry).build()?)
        }
        ("gs", true) => {
            check_variables::<GoogleConfigKey>("GOOGLE_")?;
            let store = GoogleCloudStorageBuilder::from_env().with_url(url.as_str());
            let store = store.with_config(GoogleConfigKey::Client(timeout), never);
            Box::new(store.with_retry(retry).build()?)
        }
        ("az", true) => {
            check_variables::<AzureConfigKey>("AZURE_")?;
            let store = MicrosoftAzureBuilder::from_env().with_url(url.as_str());
            let store = store.with_config(AzureConfigKey::Client(timeout), never);
            Box::new(store.with_retry(retry).build()?)
        }
        _ => return Err(KINDS.into()),
    })
}

/// Ensures that the process has a default crypto provider, without which the HTTP client panics.
pub(crate) fn ensure_crypto_provider() -> Result<(), &'static str> {
    #[cfg(any(test, feature = "tls-ring"))]
    #[allow(deprecated, reason = "the application has selected `ring`")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    CryptoProvider::get_default().map(drop).ok_or(NO_PROVIDER)
}

/// Validates the environment variables of a store with the configuration keys `K`, because
/// `object_store` panics if it cannot build a request from them.
fn check_variables<K: FromStr>(prefix: &str) -> Result<(), String> {
    for (name, value) in env::vars_os() {
        if let (Some(name), Some(value)) = (name.to_str(), value.to_str())
            && name.starts_with(prefix)
            && name.to_ascii_lowercase().parse::<K>().is_ok()
            && let Some(problem) = variable_problem(name, value)
        {
            return Err(format!("{name} {problem}"));
        }
    }
    Ok(())
}

/// Returns the problem with a variable, if any. The result never contains the value, which may be a
/// secret.
fn variable_problem(name: &str, value: &str) -> Option<&'static str> {
    let has = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    if has(&["SERVICE_ACCOUNT_KEY", "CERTIFICATE"]) {
        None
    } else if value.contains(char::is_control) {
        Some("contains a line break or another control character")
    } else if has(&["ENDPOINT", "BASE_URL"]) && !has(&["USE_"]) {
        endpoint_problem(value)
    } else if has(&["REGION", "ACCOUNT_NAME"]) && !is_name(value) {
        Some("may contain only letters, digits, dots, hyphens and underscores")
    } else {
        None
    }
}

fn endpoint_problem(value: &str) -> Option<&'static str> {
    let is_valid = Url::parse(value).is_ok() && value.parse::<http::Uri>().is_ok();
    if value.contains(['@', '?']) {
        Some("must not contain credentials or a query")
    } else if !is_valid || !(value.starts_with("http://") || value.starts_with("https://")) {
        Some("must be a URL like https://host:port")
    } else {
        None
    }
}

fn is_name(text: &str) -> bool {
    text.chars()
        .all(|character| character.is_ascii_alphanumeric() || ".-_".contains(character))
}

/// Returns an S3 builder that allows plain HTTP if the endpoint starts with `http://`, as the AWS
/// tools do.
fn s3() -> AmazonS3Builder {
    let names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
    let endpoint = names.into_iter().find_map(|name| env::var(name).ok());
    if endpoint.is_some_and(|url| url.starts_with("http://")) {
        AmazonS3Builder::from_env().with_allow_http(true)
    } else {
        AmazonS3Builder::from_env()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_in_the_url_are_rejected_and_hidden() {
        for url in [
            "s3://user:secret@bucket/prefix",
            "s3://secret@bucket/prefix",
            "s3://user:a/secret@bucket/prefix",
            "s3://user:12/secret@bucket/prefix",
            "s3://user:secret?a@bucket/prefix",
            "s3:/user:secret@bucket/prefix",
            "az://container/prefix?sig=secret",
            "https://user:secret@host/bucket",
        ] {
            let error = store(url).expect_err(url).to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn malformed_variables_are_rejected() {
        for (name, value, is_valid) in [
            ("AWS_ENDPOINT_URL", "http://minio:9000", true),
            ("AWS_ENDPOINT_URL", "minio:9000", false),
            ("AWS_ENDPOINT_URL", "http://minio:9000 ", false),
            ("AWS_ENDPOINT_URL", "http://user:secret@minio", false),
            ("AWS_ACCESS_KEY_ID", "abc\n", false),
            ("AWS_REGION", "eu central", false),
            ("AZURE_USE_FABRIC_ENDPOINT", "true", true),
            ("GOOGLE_SERVICE_ACCOUNT_KEY", "{\n}", true),
        ] {
            let problem = variable_problem(name, value);
            assert_eq!(problem.is_none(), is_valid, "{name}={value:?}");
        }
    }
}
