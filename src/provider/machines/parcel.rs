//! An image of the store on its way to a machine.

use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::process::ChildStdin;

use camino::Utf8Path;

use super::offer::{Offer, Taker};
use super::{Machine, ProviderError};
use crate::event::{Events, chain};
use crate::file::ReadError;
use crate::plan::NodePlan;
use crate::sha256::Sha256;
use crate::store;

type Result<T> = std::result::Result<T, ProviderError>;

/// Sends an image as it is.
pub(super) fn send_plain(machine: &Machine, name: &str, image: &Utf8Path) -> Result<()> {
    machine.send("taking an image", &["receive", name, ""], |stdin| {
        let sent = store::archive(image).stdout(stdin).status()?;
        match sent.success() {
            true => Ok(()),
            false => Err(io::Error::other(format!("tar: {sent}"))),
        }
    })
}

/// One that is packed.
pub(super) struct Parcel<'a> {
    pub(super) machine: &'a Machine,
    pub(super) node: &'a NodePlan,
    /// What the image is called, here and there.
    pub(super) name: &'a str,
    /// Where it is packed.
    pub(super) path: &'a Utf8Path,
    /// That, open: it is removed as soon as any machine fails to take it.
    pub(super) file: File,
    pub(super) events: &'a Events,
}

impl Parcel<'_> {
    /// Sends it; it is unpacked as it comes.
    pub(super) fn send(&self) -> Result<()> {
        self.send_to(&["receive", self.name, "packed"])
    }

    fn send_to(&self, function: &[&str]) -> Result<()> {
        self.note(&format!("sending {}", self.name));
        let copy = |mut stdin: ChildStdin| io::copy(&mut self.rewound()?, &mut stdin).map(drop);
        self.or_pack_anew(self.machine.send("taking an image", function, copy))
    }

    fn rewound(&self) -> io::Result<&File> {
        (&self.file).rewind().map(|()| &self.file)
    }

    /// It may be damaged: another try packs it anew.
    fn or_pack_anew(&self, taken: Result<()>) -> Result<()> {
        taken.inspect_err(|_| drop(fs::remove_file(self.path)))
    }

    fn note(&self, text: &str) {
        self.events.note(format!("{}: {text}", self.node.name));
    }
}

/// An offer as the script is told it.
fn words(offer: &Offer) -> [String; 3] {
    [
        offer.bytes.to_string(),
        offer.sha256.to_string(),
        offer.address.to_string(),
    ]
}

impl Taker for Parcel<'_> {
    type Error = ProviderError;

    fn offer(&self) -> Result<Offer> {
        let unreadable = |source| ReadError::Io {
            path: self.path.to_owned(),
            source,
        };
        let offer = Offer {
            by: self.node.name.clone(),
            address: self.node.address,
            bytes: self.file.metadata().map_err(unreadable)?.len(),
            sha256: self
                .rewound()
                .and_then(Sha256::of_all)
                .map_err(unreadable)?,
        };
        let [bytes, sha256, address] = &words(&offer);
        self.send_to(&["offer", bytes, sha256, address])?;
        Ok(offer)
    }

    fn unpack(&self) -> Result<()> {
        let function = ["open", self.name];
        self.or_pack_anew(
            self.machine
                .send("unpacking an image", &function, |_| Ok(())),
        )
    }

    fn withdraw(&self) -> Result<()> {
        self.machine.call("ending its offer", "withdraw").map(drop)
    }

    /// Where a firewall is in the way, or something else comes, it is sent after all.
    fn fetch(&self, offer: &Offer) -> Result<()> {
        self.note(&format!("fetching {} from {}", self.name, offer.by));
        let [bytes, sha256, address] = &words(offer);
        let function = ["fetch", bytes, sha256, address, self.name];
        let fetched = self
            .machine
            .send("fetching an image", &function, |_| Ok(()));
        fetched.or_else(|error| {
            self.note(&chain(&error));
            self.send()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::TcpListener;
    use std::process::Command;

    use super::*;
    use crate::provider::machines::machine::SCRIPT;
    use crate::skipped;

    /// Whether a machine has an image after it has fetched `handed` for `packed`, and that nothing else is left.
    fn is_fetched(home: &Utf8Path, packed: &[u8], handed: Vec<u8>) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let offer = std::thread::spawn(move || {
            // The first only looks whether somebody is there.
            for stream in listener.incoming().take(2) {
                let _ = stream.unwrap().write_all(&handed);
            }
        });
        fs::create_dir(home).unwrap();
        let (bytes, sha256) = (packed.len(), Sha256::of(packed));
        let fetch = format!("home={home} offered={port}; fetch {bytes} {sha256} 127.0.0.1 image");
        let fetched = Command::new("sh")
            .args(["-c", SCRIPT, "sh", "eval", &fetch])
            .output();
        offer.join().unwrap();
        let is_fetched = fetched.unwrap().status.success();
        assert_eq!(home.join("images/image/file").exists(), is_fetched);
        let mut left = home.read_dir_utf8().unwrap();
        assert!(!left.any(|file| file.unwrap().file_name().starts_with("packed")));
        is_fetched
    }

    /// Another machine may have been taken over, and so may the way from there.
    #[test]
    fn nothing_is_unpacked_but_what_regent_has_packed() {
        let scratch = tempfile::tempdir().unwrap();
        let scratch = Utf8Path::from_path(scratch.path()).unwrap();
        let packed = ["ours", "else"].map(|name| {
            let image = scratch.join("store").join(name);
            fs::create_dir_all(&image).unwrap();
            fs::write(image.join("file"), name).unwrap();
            store::packed(&image).map(|packed| fs::read(packed).unwrap())
        });
        let [Ok(ours), Ok(other)] = packed else {
            return skipped::because("needs zstd");
        };
        let is_fetched = |home, handed| is_fetched(&scratch.join(home), &ours, handed);
        assert!(is_fetched("whole", ours.clone()));
        assert!(is_fetched("more", [&ours[..], &other].concat()));
        assert!(!is_fetched("other", other));
        assert!(!is_fetched("cut", ours[..ours.len() - 1].to_vec()));
    }
}
