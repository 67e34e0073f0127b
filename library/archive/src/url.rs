//! From a URL and the environment to an object store.

use std::env;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ::url::Url;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, RetryConfig};

use crate::ArchiveError;
use crate::bucket::explain;

const KINDS: &str = "write s3://bucket/prefix, gs://bucket/prefix, az://container/prefix, or the path of a directory";

/// A store, and its directory if it is one.
type Found = (Arc<dyn ObjectStore>, Option<PathBuf>);

pub(crate) fn store(url: &str) -> Result<Found, ArchiveError> {
    find(url).map_err(|error| ArchiveError::Url {
        url: url.into(),
        reason: explain(&*error),
    })
}

fn find(text: &str) -> Result<Found, Box<dyn Error>> {
    // `s3:/bucket` is a mistake, and no directory.
    if !text.split('/').next().is_some_and(|it| it.contains(':')) {
        return directory(Path::new(text));
    }
    let url = Url::parse(text)?;
    if url.scheme() == "file" {
        return directory(&url.to_file_path().map_err(|()| "write file:///PATH")?);
    }
    let prefix = object_store::path::Path::from_url_path(url.path())?;
    Ok((Arc::new(PrefixStore::new(cloud(&url)?, prefix)), None))
}

fn directory(path: &Path) -> Result<Found, Box<dyn Error>> {
    let path = std::path::absolute(path)?;
    let path = path.canonicalize().unwrap_or(path);
    let files = LocalFileSystem::new()
        .with_fsync(true)
        .with_automatic_cleanup(true);
    let prefix = object_store::path::Path::from_absolute_path(&path)?;
    Ok((Arc::new(PrefixStore::new(files, prefix)), Some(path)))
}

fn cloud(url: &Url) -> Result<Box<dyn ObjectStore>, Box<dyn Error>> {
    // If the program has chosen a provider already, that one serves.
    #[expect(
        deprecated,
        reason = "`ARCHITECTURE.md` says why the provider is `ring`"
    )]
    let _ = rustls::crypto::ring::default_provider().install_default();
    // The usual retries would hide a failing store for three minutes.
    let retry = RetryConfig {
        max_retries: 3,
        retry_timeout: Duration::from_secs(10),
        ..RetryConfig::default()
    };
    Ok(match (url.scheme(), url.has_host()) {
        ("s3", true) => Box::new(s3().with_url(url.as_str()).with_retry(retry).build()?),
        ("gs", true) => {
            let store = GoogleCloudStorageBuilder::from_env().with_url(url.as_str());
            Box::new(store.with_retry(retry).build()?)
        }
        ("az", true) => {
            let store = MicrosoftAzureBuilder::from_env().with_url(url.as_str());
            Box::new(store.with_retry(retry).build()?)
        }
        _ => return Err(KINDS.into()),
    })
}

/// Whoever names an endpoint with `http://` means it, as with the tools of AWS.
fn s3() -> AmazonS3Builder {
    let names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
    let endpoint = names.into_iter().find_map(|name| env::var(name).ok());
    match endpoint.is_some_and(|it| it.starts_with("http://")) {
        true => AmazonS3Builder::from_env().with_allow_http(true),
        false => AmazonS3Builder::from_env(),
    }
}
