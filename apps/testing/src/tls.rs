//! Certificates and a TLS client.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use apps_common::Connector;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The flags for the certificate named `peer`.
pub const PEER: [&str; 3] = [
    "--peer-cert-file=peer.pem",
    "--peer-key-file=peer.key",
    "--peer-trusted-ca-file=peer.pem",
];
/// The flags for the certificate named `server`.
pub const SERVER: [&str; 2] = ["--cert-file=server.pem", "--key-file=server.key"];

/// Writes a new self-signed certificate to `NAME.pem` and `NAME.key` for each name.
pub fn generate(dir: &Path, names: &[&str]) {
    for name in names {
        let generated = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let path = dir.join(name);
        fs::write(path.with_extension("pem"), generated.cert.pem()).unwrap();
        fs::write(
            path.with_extension("key"),
            generated.signing_key.serialize_pem(),
        )
        .unwrap();
    }
}

/// Returns a client that trusts the certificate named `trusted`, and presents the one named
/// `identity`.
pub fn connector(dir: &Path, trusted: &str, identity: Option<&str>) -> Connector {
    let path = |name, extension| dir.join(format!("{name}.{extension}"));
    let identity = identity.map(|name| (path(name, "pem"), path(name, "key")));
    Connector::new(Some(path(trusted, "pem")), identity)
}

/// Sends `request` on a new connection, and succeeds once the response contains `expected`.
#[tokio::main(flavor = "current_thread")]
pub async fn exchange(
    connector: &Connector,
    address: SocketAddr,
    request: &str,
    expected: &str,
) -> Result<(), String> {
    let mut response = Vec::new();
    let exchange = async {
        let mut stream = connector.connect(&address.to_string()).await?;
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        while !String::from_utf8_lossy(&response).contains(expected) {
            response.push(stream.read_u8().await?);
        }
        Ok::<_, apps_common::TlsError>(())
    };
    let result = exchange.await;
    result.map_err(|error| format!("{error}: {}", String::from_utf8_lossy(&response)))
}
