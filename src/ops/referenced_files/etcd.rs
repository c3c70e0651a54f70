//! The client certificate files for an existing etcd.

use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use jiff::Timestamp;
use regent_clients::etcd::{Client, Identity};
use regent_model::certificate;
use regent_model::config::ExternalEtcdSpec;
use regent_model::plan::EtcdClient;
use regent_model::sha256::Sha256;

use super::{ReferencedFileError, ValidationError, text};

/// Checks that the CA, certificate and key are usable together. The plan gets their paths, never their content.
pub(super) fn read(
    directory: &Utf8Path,
    spec: &ExternalEtcdSpec,
) -> Result<Option<EtcdClient>, ReferencedFileError> {
    let (Some(authority), Some(certificate), Some(key)) =
        (&spec.ca_file, &spec.cert_file, &spec.key_file)
    else {
        return Ok(None);
    };
    let files = [authority, certificate, key].map(|file| directory.join(file));
    let read = |path: &Utf8PathBuf| match text(path) {
        Ok(text) => Ok(text.into_bytes()),
        Err(mistake) => Err(ReferencedFileError::Wrong(vec![mistake])),
    };
    let identity = Identity {
        authority: read(&files[0])?,
        certificate: read(&files[1])?,
        key: read(&files[2])?,
    };
    let wrong = |message: String| {
        let mistake = ValidationError::of_file(&files[1], message);
        Err(ReferencedFileError::Wrong(vec![mistake]))
    };
    if let Err(error) = Client::new(&identity, Duration::ZERO) {
        let others = format!("with {} and {}", files[0], files[2]);
        return wrong(format!("{error}, {others}"));
    }
    match certificate::end(&identity.certificate) {
        Some(end) if end <= Timestamp::now() => wrong(format!("the certificate expired at {end}")),
        Some(_) => Ok(Some(EtcdClient {
            certificate: Sha256::of(&identity.certificate).to_string(),
            files: Some(files),
        })),
        None => wrong("the file is not a PEM certificate".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use regent_testing::authority::Authority;
    use regent_testing::{TempDir, assert_contains, assert_fails, assert_lacks};

    use super::*;

    #[test]
    fn a_certificate_its_key_and_their_authority_belong_together() {
        let directory = &*TempDir::new();
        let (authority, spec) = (Authority::new(), external());
        let (own, other) = (
            authority.leaf(Vec::new(), None),
            authority.leaf(Vec::new(), None),
        );
        let ended = authority.leaf(Vec::new(), Some(jiff::civil::date(2020, 1, 1)));
        let write = |name: &str, text: String| fs::write(directory.join(name), text).unwrap();
        write("ca.crt", authority.pem());
        write("client.crt", own.certificate.pem());
        write("client.key", own.key.serialize_pem());
        let client = read(directory, &spec).unwrap().unwrap();
        assert!(!serde_json::to_string(&client).unwrap().contains("client"));

        write("client.key", other.key.serialize_pem());
        let error = read(directory, &spec).unwrap_err().to_string();
        assert_contains(&error, "client.key");
        assert_lacks(&error, "BEGIN");
        write("client.crt", ended.certificate.pem());
        write("client.key", ended.key.serialize_pem());
        assert_fails(read(directory, &spec), "expired at 2020-01-01");
        fs::remove_file(directory.join("ca.crt")).unwrap();
        assert_fails(read(directory, &spec), "ca.crt");
    }

    fn external() -> ExternalEtcdSpec {
        ExternalEtcdSpec {
            ca_file: Some("ca.crt".into()),
            cert_file: Some("client.crt".into()),
            key_file: Some("client.key".into()),
            ..ExternalEtcdSpec::defaults()
        }
    }
}
