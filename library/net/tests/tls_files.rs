//! Secrets, certificates and keys, as people save and concatenate them.

use std::fs;
use std::path::PathBuf;

use littleraft_net::Tls;
use littleraft_test_support::{Authority, Issued, saved_forms};
use rustls::{ClientConnection, Connection, ServerConnection};
use tempfile::TempDir;

/// A replica's files. Its certificate is signed by the `second` CA.
struct Files {
    dir: TempDir,
    first: String,
    second: String,
    own: Issued,
}

impl Files {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let authorities = ["first", "second"].map(|name| Authority::new(&dir.path().join(name)));
        let own = authorities[1].issue("own");
        let [first, second] = authorities.map(|ca| fs::read_to_string(ca.certificate()).unwrap());
        Self { dir, first, second, own }
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::write(&path, bytes).unwrap();
        path
    }

    fn trusting(&self, bundle: impl AsRef<[u8]>) -> Tls {
        Tls::from_files(&self.own.certificate, &self.own.key, self.write("bundle.pem", bundle))
    }
}

fn handshake(client: &Tls, server: &Tls) -> Result<(), Box<dyn std::error::Error>> {
    let name = client.server_name("localhost:1")?;
    let mut from = Connection::from(ClientConnection::new(client.client_config()?.into(), name)?);
    let mut to = Connection::from(ServerConnection::new(server.server_config()?.into())?);
    while from.is_handshaking() || to.is_handshaking() {
        let mut bytes = Vec::new();
        from.write_tls(&mut bytes)?;
        let mut unread = &bytes[..];
        while !unread.is_empty() {
            to.read_tls(&mut unread)?;
            to.process_new_packets()?;
        }
        (from, to) = (to, from);
    }
    Ok(())
}

#[track_caller]
fn assert_rejected(tls: &Tls, file: &str, reason: &str) {
    let error = tls.check().expect_err(reason).to_string();
    assert!(error.contains(file) && error.contains(reason), "{error}");
}

#[test]
fn secret_is_the_same_in_each_saved_form() {
    let files = Files::new();
    let secret = "4f1c09d2a6b87e35f0c1d94b7a2e6c58";
    for (form, bytes) in saved_forms(&format!("# Zürich\n{secret}\n")) {
        let saved = Tls::from_secret_file(files.write("secret", bytes));
        handshake(&saved, &Tls::from_secrets([secret])).expect(form);
    }
}

#[test]
fn certificates_and_key_work_in_each_saved_form() {
    let files = Files::new();
    let paths = [&files.own.certificate, &files.own.key];
    let [certificate, key] = paths.map(|path| saved_forms(&fs::read_to_string(path).unwrap()));
    for (index, (form, authority)) in saved_forms(&files.second).into_iter().enumerate() {
        let tls = Tls::from_files(
            files.write("saved.pem", &certificate[index].1),
            files.write("saved.key", &key[index].1),
            files.write("ca.pem", authority),
        );
        handshake(&tls, &tls).expect(form);
    }
}

#[test]
fn each_certificate_of_a_concatenation_is_trusted() {
    let files = Files::new();
    let Files { first, second, .. } = &files;
    for bundle in [
        format!(
            "{first}# BEGIN the new CA\nsubject=CN=BACKEND CERTIFICATE AUTHORITY\n{second}# END\n"
        ),
        format!("{first}== BEGIN ROOT CERTIFICATE ==\n{second}END OF THE CERTIFICATE\n"),
        format!("{}{second}", first.trim_end()),
        format!("{first}\u{feff}{second}"),
        format!("{}\u{feff}{second}", first.trim_end()),
        format!("{first}  {}", second.replace('\n', "\n  ")),
    ] {
        let tls = files.trusting(&bundle);
        handshake(&tls, &tls).expect(&bundle);
    }
}

#[test]
fn commented_out_certificate_is_not_trusted() {
    let files = Files::new();
    let tls = files.trusting(format!("{}# {}", files.first, files.second.replace('\n', "\n# ")));
    tls.check().unwrap();
    assert!(handshake(&tls, &tls).is_err());
}

#[test]
fn bundle_with_a_damaged_certificate_is_rejected() {
    let files = Files::new();
    let Files { first, second, .. } = &files;
    let line = second.lines().nth(2).unwrap();
    for damaged in [
        second.replace(line, ""),
        second.replace(line, &line[1..]),
        second.replace("-----END CERTIFICATE-----", ""),
        second.replace("CERTIFICATE", "TRUSTED CERTIFICATE"),
    ] {
        for bundle in [format!("{first}{damaged}"), format!("{damaged}{first}")] {
            assert_rejected(&files.trusting(bundle), "bundle.pem", "certificate");
        }
    }
}

#[test]
fn encrypted_key_is_named() {
    let files = Files::new();
    // The generated key has the platform's line endings.
    let key = fs::read_to_string(&files.own.key).unwrap().replace("\r\n", "\n");
    let headers = "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
    let traditional = key.replace("PRIVATE", "RSA PRIVATE").replacen("KEY-----\n", headers, 1);
    for encrypted in [
        key.replace("PRIVATE", "ENCRYPTED PRIVATE"),
        traditional.replace('\n', "\r\n"),
        traditional,
    ] {
        let key = files.write("locked.key", encrypted);
        let tls = Tls::from_files(&files.own.certificate, key, files.write("ca", &files.second));
        assert_rejected(&tls, "locked.key", "encrypted");
    }
}

#[test]
fn empty_file_is_named() {
    let files = Files::new();
    let authority = files.write("ca.pem", &files.second);
    for index in 0..3 {
        let mut paths = [files.own.certificate.clone(), files.own.key.clone(), authority.clone()];
        paths[index] = files.write("blank.pem", "\n");
        let [certificate, key, authority] = paths;
        assert_rejected(&Tls::from_files(certificate, key, authority), "blank.pem", "is empty");
    }
}
