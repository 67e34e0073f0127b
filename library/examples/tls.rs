//! Three replicas that speak TLS. They accept only those with a certificate of the same authority.
mod common;

use std::path::Path;
use std::{env, error, fs};

use common::Counter;
use little_raft::Replica;
use little_raft::builtin::Tls;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

/// Makes an authority, and a certificate for replicas on this machine.
fn make_certificates(dir: &Path) -> Result<(), Box<dyn error::Error>> {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
    let key = KeyPair::generate()?;
    let own = CertificateParams::new(["127.0.0.1".to_owned()])?.signed_by(&key, &authority)?;
    fs::write(dir.join("ca.pem"), authority.pem())?;
    fs::write(dir.join("own.pem"), own.pem())?;
    fs::write(dir.join("own.key"), key.serialize_pem())?;
    Ok(())
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let dir = env::temp_dir().join("tls");
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir)?;
    make_certificates(&dir)?;

    let members = [1, 2, 3].map(|id: u64| (id, format!("127.0.0.1:717{id}")));
    let start = |id: u64| {
        let (own, key) = (dir.join("own.pem"), dir.join("own.key"));
        let replica = Replica::builder(id)
            .members(members.clone())
            .tls(Tls::from_files(own, key, dir.join("ca.pem")));
        let data_dir = dir.join(format!("replica-{id}"));
        replica.data_dir(data_dir).start(Counter::default())
    };
    let replicas = [start(1)?, start(2)?, start(3)?];
    for replica in &replicas {
        let count = replica.propose("+1").wait()?;
        println!("replica {} counted to {count}", replica.id());
    }
    Ok(())
}
