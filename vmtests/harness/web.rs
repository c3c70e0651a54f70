//! A small HTTP server for the files below one directory.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Seek as _, SeekFrom, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::thread;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};

use crate::harness::check::Result;

/// A running server. Dropping it stops it.
pub struct Web {
    address: SocketAddr,
    /// The listening socket. Shutting it down ends the thread that accepts connections.
    socket: TcpStream,
}

impl Web {
    pub fn start(listener: TcpListener, root: Utf8PathBuf) -> Result<Self> {
        let web = Self {
            address: listener.local_addr()?,
            socket: OwnedFd::from(listener.try_clone()?).into(),
        };
        thread::spawn(move || {
            for stream in listener.incoming().map_while(io::Result::ok) {
                let root = root.clone();
                // A client may close its connection at any time.
                thread::spawn(move || answer(&root, &stream).is_ok());
            }
        });
        Ok(web)
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Web {
    fn drop(&mut self) {
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

/// Answers one request for a file below `root`. Like GitHub, it redirects requests for release assets.
fn answer(root: &Utf8Path, mut stream: &TcpStream) -> Result {
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let lines = BufReader::new(stream).lines().map_while(io::Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let target = head.first().and_then(|line| line.split(' ').nth(1));
    let target = target.ok_or("no request")?;
    let mut begin = move |status: &str, length: u64| {
        write!(
            stream,
            "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n"
        )
    };
    if target.starts_with("/github.com/") {
        return Ok(begin(
            &format!("302 Found\r\nLocation: /assets{target}"),
            0,
        )?);
    }
    let path = root.join(target.trim_start_matches("/assets").trim_start_matches('/'));
    if target.contains("..") || !path.is_file() {
        return Ok(begin("404 Not Found", 0)?);
    }
    let mut file = File::open(path)?;
    let size = file.metadata()?.len();
    let from = head.iter().find_map(|line| {
        let line = line.to_ascii_lowercase();
        line.strip_prefix("range: bytes=")?
            .strip_suffix('-')?
            .parse::<u64>()
            .ok()
    });
    match from.filter(|from| *from < size) {
        Some(from) => {
            file.seek(SeekFrom::Start(from))?;
            let range = format!("Content-Range: bytes {from}-{}/{size}", size - 1);
            begin(&format!("206 Partial Content\r\n{range}"), size - from)?;
        }
        None => begin("200 OK", size)?,
    }
    io::copy(&mut file, &mut stream)?;
    Ok(())
}
