//! Transfers an image from the store to a server.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::process::ChildStdin;

use camino::Utf8Path;
use regent_model::event::{Events, chain};
use regent_model::file::ReadError;
use regent_model::plan::NodePlan;
use regent_model::sha256::Sha256;

use super::offer::{ImageReceiver, Offer};
use super::{Machine, ProviderError, Result};

/// The script that brings images onto a server. Its first argument names a function.
pub(super) const TRANSFER: &str = include_str!("transfer.sh");

/// A compressed image, bound for one server.
pub(super) struct ImageBundle<'a> {
    pub(super) machine: &'a Machine,
    pub(super) node: &'a NodePlan,
    /// The image's name, in the store and on the server.
    pub(super) name: &'a str,
    /// The compressed file.
    pub(super) path: &'a Utf8Path,
    /// The same file, opened.
    pub(super) file: File,
    pub(super) events: &'a Events,
}

impl ImageBundle<'_> {
    /// Uploads the image.
    pub(super) fn send(&self) -> Result<()> {
        self.upload()?;
        self.store_with("use_up")
    }

    /// Uploads the file, and returns its size and hash. Resumes a partial upload, and restarts if the result is
    /// corrupt.
    fn upload(&self) -> Result<(u64, Sha256)> {
        let unreadable = |source| ReadError::Io {
            path: self.path.to_owned(),
            source,
        };
        let bytes = self.file.metadata().map_err(unreadable)?.len();
        let sha256 = self.from(0).and_then(Sha256::of_all).map_err(unreadable)?;
        let from = self.bytes_received(&sha256)?.min(bytes);
        match self.upload_from(from, bytes, &sha256) {
            // The partial file was corrupt, for example after a power cut.
            Err(_) if from > 0 && matches!(self.bytes_received(&sha256), Ok(0)) => {
                self.upload_from(0, bytes, &sha256)?;
            }
            kept => kept?,
        }
        Ok((bytes, sha256))
    }

    /// The number of bytes that the server already has.
    fn bytes_received(&self, sha256: &Sha256) -> Result<u64> {
        let function = format!("begun {sha256}");
        let output = self
            .machine
            .call(TRANSFER, "looking for an image", &function)?;
        Ok(output.trim().parse().unwrap_or(0))
    }

    fn upload_from(&self, from: u64, bytes: u64, sha256: &Sha256) -> Result<()> {
        let (name, megabytes) = (self.title(), (bytes - from) / 1_000_000);
        self.note(&match from {
            0 => format!("sending {name}"),
            _ => format!("sending the last {megabytes} MB of {name}"),
        });
        let function = [
            "keep",
            &bytes.to_string(),
            &sha256.to_string(),
            &from.to_string(),
        ];
        let copy = |mut stdin: ChildStdin| io::copy(&mut self.from(from)?, &mut stdin).map(drop);
        self.machine
            .send(TRANSFER, "receiving an image", &function, copy)
            .map(drop)
    }

    fn from(&self, byte: u64) -> io::Result<&File> {
        (&self.file).seek(SeekFrom::Start(byte)).map(|_| &self.file)
    }

    /// Gives the uploaded file its name, with a function of the script.
    fn store_with(&self, function: &str) -> Result<()> {
        let function = [function, self.name];
        self.machine
            .call_long(TRANSFER, "storing an image", &function)
            .map(drop)
    }

    /// The image's name in the store, without the suffixes of a part that stays packed.
    fn title(&self) -> &str {
        let packed = self.name.strip_suffix(".packed");
        let stem = packed.and_then(|name| name.rsplit_once('.'));
        stem.map_or(self.name, |(stem, _)| stem)
    }

    fn note(&self, text: &str) {
        self.events.note(format!("{}: {text}", self.node.name));
    }
}

impl ImageReceiver for ImageBundle<'_> {
    type Error = ProviderError;

    fn offer(&self) -> Result<Offer> {
        let (bytes, sha256) = self.upload()?;
        let address = self.node.address;
        self.machine
            .call(TRANSFER, "offering an image", &format!("offer {address}"))?;
        Ok(Offer {
            by: self.node.name.clone(),
            address,
            bytes,
            sha256,
        })
    }

    fn unpack(&self) -> Result<()> {
        self.store_with("open")
    }

    fn withdraw(&self) -> Result<()> {
        self.machine
            .call(TRANSFER, "withdrawing an offered image", "withdraw")
            .map(drop)
    }

    /// Falls back to an upload if a firewall blocks the fetch or the hash differs.
    fn fetch(&self, offer: &Offer) -> Result<()> {
        self.note(&format!("fetching {} from {}", self.title(), offer.by));
        let (bytes, sha256) = (offer.bytes.to_string(), offer.sha256.to_string());
        let address = offer.address.to_string();
        let function = ["fetch", &bytes, &sha256, &address, self.name];
        let fetched = self
            .machine
            .call_long(TRANSFER, "fetching an image", &function);
        fetched.map(drop).or_else(|error| {
            self.note(&chain(&error));
            self.send()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;
    use std::net::TcpListener;
    use std::process::Stdio;

    use regent_testing::TempDir;

    use super::*;
    use crate::testing::eval;

    /// Whether a server that expects `packed` and gets `handed` installs the image. Asserts that no other file is left.
    fn is_fetched(home: &Utf8Path, packed: &[u8], handed: Vec<u8>) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let offer = std::thread::spawn(move || {
            // The first connection only probes the port.
            for stream in listener.incoming().take(2) {
                let _ = stream.unwrap().write_all(&handed);
            }
        });
        fs::create_dir(home).unwrap();
        let (bytes, sha256) = (packed.len(), Sha256::of(packed));
        let fetch = format!("home={home} offered={port}; fetch {bytes} {sha256} 127.0.0.1 image");
        let fetched = eval(TRANSFER, &fetch).output();
        offer.join().unwrap();
        let is_fetched = fetched.unwrap().status.success();
        assert_eq!(
            fs::read(home.join("images/image")).ok().as_deref(),
            is_fetched.then_some(packed)
        );
        let mut left = home.read_dir_utf8().unwrap();
        assert!(!left.any(|file| file.unwrap().file_name().starts_with("packed")));
        is_fetched
    }

    /// The offering server, or the network in between, may be compromised.
    #[test]
    fn nothing_is_stored_but_what_regent_has_packed() {
        let scratch: &Utf8Path = &TempDir::new();
        let [ours, other] = ["ours", "else"].map(|text| text.as_bytes().to_vec());
        let is_fetched = |home, handed| is_fetched(&scratch.join(home), &ours, handed);
        assert!(is_fetched("whole", ours.clone()));
        assert!(is_fetched("more", [&ours[..], &other].concat()));
        assert!(!is_fetched("other", other));
        assert!(!is_fetched("cut", ours[..ours.len() - 1].to_vec()));
    }

    #[test]
    fn an_interrupted_upload_resumes() {
        let home: &Utf8Path = &TempDir::new();
        let packed: Vec<u8> = (0..3_000_000_u32).map(|at| (at % 251) as u8).collect();
        let (bytes, sha256) = (packed.len(), Sha256::of(&packed));
        // Returns the size of the partial file that remains.
        let keep = |from: usize, sent: &[u8]| {
            let keep =
                format!("home={home}; (keep {bytes} {sha256} {from}) || true; begun {sha256}");
            let mut keeping = eval(TRANSFER, &keep);
            keeping.stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut keeping = keeping.stderr(Stdio::null()).spawn().unwrap();
            keeping.stdin.take().unwrap().write_all(sent).unwrap();
            let output = keeping.wait_with_output().unwrap().stdout;
            String::from_utf8(output)
                .unwrap()
                .trim()
                .parse::<usize>()
                .unwrap()
        };
        let cut = 1_234_567;
        assert_eq!(keep(0, &vec![0; cut]), cut);
        assert_eq!(keep(cut, &packed[cut..]), 0);
        assert!(!home.join("packed").exists());
        assert_eq!(keep(0, &packed[..cut]), cut);
        assert_eq!(keep(cut, &packed[cut..]), 0);
        assert!(fs::read(home.join("packed")).unwrap() == packed);
    }
}
