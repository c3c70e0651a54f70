use regent_testing::http::{Reply, Server};
use regent_testing::{TempDir, assert_contains, assert_fails, assert_lacks};

use super::*;

/// A mirror that gives every request the same answer.
fn mirror(status: u16, body: &'static [u8]) -> Server {
    Server::answering(move |_| Reply::new(status, body))
}

fn requests(mirror: &Server) -> usize {
    mirror.requests().len()
}

const BODY: &[u8] = b"package";

fn fetcher(bases: &[&str]) -> Fetcher {
    let (mirrors, snapshot) = (Mirrors::new(bases.iter().copied()).unwrap(), None);
    Fetcher::new(Sources { mirrors, snapshot }).unwrap()
}

fn fetch(bases: &[&str]) -> (Result<(), FetchError>, Option<Vec<u8>>) {
    let directory = TempDir::new();
    let out = directory.join("out");
    let download = Download {
        file: "pool/p.deb".into(),
        size: BODY.len() as u64,
        sha256: Sha256::of(BODY),
    };
    let events = Events::none();
    let progress = Progress::new("test", download.size, &events);
    let result = fetcher(bases).fetch(&download, &out, &progress);
    (result, std::fs::read(out).ok())
}

#[test]
fn the_first_mirror_that_has_a_file_is_enough() {
    let absent = mirror(404, b"");
    let good = mirror(200, BODY);
    let never = mirror(200, BODY);
    let (result, content) = fetch(&[absent.base(), good.base(), never.base()]);
    result.unwrap();
    assert_eq!(content.as_deref(), Some(BODY));
    assert_eq!([&absent, &good, &never].map(requests), [1, 1, 0]);
}

#[test]
fn file_missing_from_every_mirror_names_the_fixes() {
    let absent = [mirror(404, b""), mirror(410, b"")];
    let error = fetch(&[absent[0].base(), absent[1].base()]).0.unwrap_err();
    let text = error.to_string();
    assert!(matches!(error, FetchError::Gone { .. }), "{text}");
    for part in [
        "pool/p.deb",
        absent[0].base(),
        absent[1].base(),
        "regent lock --update",
        "REGENT_DEBIAN_MIRRORS",
    ] {
        assert_contains(&text, part);
    }
}

#[test]
fn wrong_content_is_rejected() {
    let wrong = mirror(200, b"PACKAGE");
    let long = mirror(200, b"package and");
    for bases in [[wrong.base()], [long.base()]] {
        let error = fetch(&bases).0.unwrap_err();
        assert!(matches!(error, FetchError::Mismatch { .. }), "{error}");
    }
    let good = mirror(200, BODY);
    fetch(&[wrong.base(), good.base()]).0.unwrap();
}

#[test]
fn transient_failures_are_retried_then_reported() {
    let short = Server::answering(|_| Reply::new(200, "pack").with("Content-Length", BODY.len()));
    let ill = mirror(503, b"");
    let error = fetch(&[short.base(), ill.base()]).0.unwrap_err();
    assert_eq!([&short, &ill].map(requests), [ATTEMPTS as usize; 2]);
    assert!(
        matches!(&error, FetchError::Unreachable { last, .. } if last.contains("503")),
        "{error}"
    );
}

/// A server error must not be reported as a missing file, which would advise updating the lock file.
#[test]
fn failing_mirror_does_not_count_as_missing_file() {
    let ill = mirror(503, b"");
    let absent = mirror(404, b"");
    let good = mirror(200, BODY);
    let offered = |bases: &[&str]| fetcher(bases).is_offered("pool/p.deb");
    assert_fails(offered(&[ill.base(), absent.base()]), "503");
    assert!(!offered(&[absent.base()]).unwrap());
    assert!(offered(&[ill.base(), good.base()]).unwrap());
}

/// apt's sources may contain a password, and errors end up in CI logs.
#[test]
fn mirror_password_is_redacted() {
    let (absent, other) = (mirror(404, b""), mirror(200, b"another"));
    let named = |mirror: &Server| mirror.base().replace("://", "://ada:secret@");
    for base in [named(&absent), named(&other)] {
        let message = fetch(&[&base]).0.unwrap_err().to_string();
        assert_contains(&message, "http://127.0.0.1:");
        assert_lacks(&message, "secret");
    }
    assert_eq!(Mirrors::url_without_login("https://a:b@c"), "https://c");
    assert_eq!(Mirrors::url_without_login("https://c/d@e"), "https://c/d@e");
}
