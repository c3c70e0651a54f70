//! A real registry for tests: Debian's `docker-registry`, optionally with TLS, token authentication and redirects.
//!
//! The token format is from `docs/spec/auth/jwt.md` of distribution 2.8.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Seek as _, SeekFrom, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde::de::DeserializeOwned;
use serde_json::json;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The issuer and audience of tokens.
const SERVICE: &str = "regent-tests";

/// The settings of a registry. The default is plain HTTP on a free port of 127.0.0.1, without a login.
#[derive(Clone)]
pub struct Options {
    /// Serve HTTPS, with a certificate from a CA of its own.
    pub tls: bool,
    /// Demand a token, which only this user and password get.
    pub login: Option<(&'static str, &'static str)>,
    /// Redirect requests for blobs to another port.
    pub redirect: bool,
    /// The network namespace to listen in, such as `/proc/PID/ns/net`.
    pub namespace: Option<PathBuf>,
    /// The address to listen on.
    pub address: Ipv4Addr,
    /// The port, or 0 for a free one.
    pub port: u16,
    /// Host names for the certificate, besides the address.
    pub names: Vec<String>,
    /// An existing directory in which the images outlive the registry.
    pub data: Option<PathBuf>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            tls: false,
            login: None,
            redirect: false,
            namespace: None,
            address: Ipv4Addr::LOCALHOST,
            port: 0,
            names: Vec::new(),
            data: None,
        }
    }
}

/// A running registry. Dropping it stops it and removes its data, unless that is in `Options::data`.
pub struct Registry {
    options: Options,
    address: SocketAddr,
    directory: tempfile::TempDir,
    child: Option<Child>,
    /// Ends the server for tokens and redirected blobs.
    dropped: Arc<AtomicBool>,
}

impl Registry {
    /// Starts a registry, and waits until it answers.
    pub fn start(options: Options) -> Result<Self> {
        let (address, side) = inside(&options, || {
            let side = TcpListener::bind((options.address, 0))?;
            let own = TcpListener::bind((options.address, options.port))?;
            Ok((own.local_addr()?, side))
        })?;
        let mut registry = Self {
            options,
            address,
            directory: tempfile::tempdir()?,
            child: None,
            dropped: Arc::default(),
        };
        if let Some(data) = &registry.options.data {
            std::os::unix::fs::symlink(data, registry.file("data"))?;
        }
        let server = registry.configure(side.local_addr()?)?;
        side.set_nonblocking(true)?;
        let dropped = Arc::clone(&registry.dropped);
        thread::spawn(move || server.run(&side, &dropped));
        registry.restart()?;
        Ok(registry)
    }

    /// Returns `ADDRESS:PORT`.
    pub fn host(&self) -> String {
        self.address.to_string()
    }

    /// Returns its address with the scheme.
    pub fn url(&self) -> String {
        let scheme = if self.options.tls { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }

    /// Returns the CA's PEM file, if the registry serves HTTPS.
    pub fn ca(&self) -> Option<PathBuf> {
        self.options.tls.then(|| self.file("ca.pem"))
    }

    /// Returns the file in which the registry keeps a blob or manifest.
    pub fn stored(&self, digest: &str) -> PathBuf {
        let hex = digest.trim_start_matches("sha256:");
        let blobs = self.file("data/docker/registry/v2/blobs/sha256");
        blobs.join(&hex[..2]).join(hex).join("data")
    }

    /// Returns the registry's output, which includes its access log.
    pub fn log(&self) -> String {
        fs::read_to_string(self.file("log")).unwrap_or_default()
    }

    /// Returns the `registries` key that gives access to it, as regent's `Registries` or as JSON.
    pub fn registries<T: DeserializeOwned>(&self) -> T {
        let mut spec = json!({});
        match self.ca() {
            Some(ca) => spec["ca"] = json!(ca),
            None => spec["tls"] = json!("none"),
        }
        if let Some((user, _)) = self.options.login {
            spec["username"] = json!(user);
            spec["passwordFile"] = json!(self.file("password"));
        }
        serde_json::from_value(json!({ self.host(): spec })).unwrap()
    }

    /// Uploads the only image of an OCI or Docker archive as `REPOSITORY:TAG`, and returns its digest.
    pub fn push_archive(&self, archive: &Path, name: &str) -> Result<String> {
        let mut tar = tar::Archive::new(File::open(archive)?);
        let mut entries = tar.entries_with_seek()?.flatten();
        let is_oci = entries.any(|entry| entry.path_bytes().ends_with(b"oci-layout"));
        let format = if is_oci { "oci" } else { "docker" };
        self.push(
            &format!("{format}-archive:{}", archive.display()),
            &[],
            name,
        )
    }

    /// Uploads the image of an OCI layout for all its architectures, under a Docker manifest list.
    pub fn push_layout(&self, layout: &Path, name: &str) -> Result<String> {
        let source = format!("oci:{}", layout.display());
        self.push(&source, &["--all", "--format=v2s2"], name)
    }

    fn push(&self, source: &str, flags: &[&str], name: &str) -> Result<String> {
        let digest = self.file("digest");
        let mut skopeo = Command::new("skopeo");
        skopeo.args(["--insecure-policy", "--command-timeout=5m", "copy"]);
        skopeo.args(["--quiet", "--dest-tls-verify=false", "--digestfile"]);
        skopeo.arg(&digest);
        skopeo.arg("--dest-authfile").arg(self.file("auth.json"));
        skopeo.args(flags).arg(source);
        skopeo.arg(format!("docker://{}/{name}", self.address));
        skopeo.env("NO_PROXY", "*").env("no_proxy", "*");
        let output = inside(&self.options, || skopeo.output())?;
        if !output.status.success() {
            return Err(format!("skopeo: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        Ok(fs::read_to_string(digest)?)
    }

    /// Stops the registry, and keeps its data.
    pub fn stop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // This closes the shell's input first.
            let _ = child.wait();
        }
    }

    /// Starts the registry again, on the same port.
    pub fn restart(&mut self) -> Result {
        // The registry ends when the input closes, so also when a test is killed.
        const SERVE: &str = r#"docker-registry serve "$0" & read -r _; kill -9 $!; wait"#;
        self.stop();
        let mut append = File::options();
        let log = append.create(true).append(true).open(self.file("log"))?;
        let mut command = Command::new("sh");
        command.args(["-c", SERVE]).arg(self.file("config.json"));
        command.stdin(Stdio::piped());
        command.stdout(log.try_clone()?).stderr(log);
        let child = inside(&self.options, || command.spawn());
        self.child = Some(child.map_err(|error| format!("docker-registry: {error}"))?);
        let (begun, address) = (Instant::now(), self.address);
        while inside(&self.options, || TcpStream::connect(address)).is_err() {
            if begun.elapsed() > Duration::from_secs(30) {
                return Err(format!("the registry does not listen: {}", self.log()).into());
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes the keys and the configuration, and returns the server for the port `side`.
    fn configure(&self, side: SocketAddr) -> Result<SideServer> {
        let ca_key = rcgen::KeyPair::generate()?;
        let mut ca = rcgen::CertificateParams::default();
        ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let name = rcgen::DnType::CommonName;
        ca.distinguished_name.push(name, SERVICE);
        let ca_certificate = ca.self_signed(&ca_key)?;
        fs::write(self.file("ca.pem"), ca_certificate.pem())?;
        let mut config = json!({
            "version": "0.1",
            "log": {"level": "error"},
            "storage": {"filesystem": {"rootdirectory": self.file("data")}},
            "http": {"addr": self.host(), "secret": SERVICE},
        });
        if self.options.tls {
            let key = rcgen::KeyPair::generate()?;
            let mut names = self.options.names.clone();
            names.push(self.address.ip().to_string());
            let issuer = rcgen::Issuer::from_params(&ca, &ca_key);
            let certificate = rcgen::CertificateParams::new(names)?.signed_by(&key, &issuer)?;
            let files = [self.file("tls.pem"), self.file("tls.key")];
            fs::write(&files[0], certificate.pem())?;
            fs::write(&files[1], key.serialize_pem())?;
            config["http"]["tls"] = json!({"certificate": files[0], "key": files[1]});
        }
        let (user, password) = self.options.login.unwrap_or_default();
        let login = STANDARD.encode(format!("{user}:{password}"));
        let mut auths = json!({});
        if self.options.login.is_some() {
            fs::write(self.file("password"), format!("{password}\n"))?;
            auths[self.host()] = json!({"auth": login});
            config["auth"] = json!({"token": {
                "realm": format!("http://{side}/token"),
                "service": SERVICE,
                "issuer": SERVICE,
                "rootcertbundle": self.file("ca.pem"),
            }});
        }
        fs::write(self.file("auth.json"), json!({"auths": auths}).to_string())?;
        if self.options.redirect {
            let options = json!({"baseurl": format!("http://{side}")});
            config["middleware"] = json!({"storage": [{"name": "redirect", "options": options}]});
        }
        fs::write(self.file("config.json"), config.to_string())?;
        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let key = EcdsaKeyPair::from_pkcs8(algorithm, &ca_key.serialize_der(), &random);
        Ok(SideServer {
            data: self.file("data"),
            login,
            certificate: STANDARD.encode(ca_certificate.der()),
            key: key.map_err(|error| error.to_string())?,
        })
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.stop();
        self.dropped.store(true, Ordering::Relaxed);
    }
}

/// Runs `work` in the registry's network namespace.
fn inside<T: Send>(
    options: &Options,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    in_network(options.namespace.as_deref(), work)
}

/// Runs `work` in a network namespace, or in the caller's.
pub fn in_network<T: Send>(
    namespace: Option<&Path>,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    let enter = || {
        if let Some(namespace) = namespace {
            let network = Some(LinkNameSpaceType::Network);
            move_into_link_name_space(File::open(namespace)?.as_fd(), network)?;
        }
        work()
    };
    let ended = thread::scope(|scope| scope.spawn(enter).join());
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Issues tokens, and serves the blobs that the registry redirects to.
struct SideServer {
    data: PathBuf,
    /// `USER:PASSWORD` in Base64.
    login: String,
    /// The certificate of `key` in Base64.
    certificate: String,
    key: EcdsaKeyPair,
}

impl SideServer {
    fn run(&self, listener: &TcpListener, dropped: &AtomicBool) {
        thread::scope(|scope| {
            while !dropped.load(Ordering::Relaxed) {
                match listener.accept() {
                    // A client may close its connection at any time.
                    Ok((stream, _)) => drop(scope.spawn(move || self.answer(&stream).is_ok())),
                    Err(_) => thread::sleep(Duration::from_millis(5)),
                }
            }
        });
    }

    fn answer(&self, mut stream: &TcpStream) -> Result {
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        let lines = BufReader::new(stream).lines().map_while(io::Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let header = |name: &str| {
            let mut all = head.iter().filter_map(|line| line.split_once(": "));
            all.find_map(|(key, value)| key.eq_ignore_ascii_case(name).then_some(value))
        };
        let mut request = head.first().ok_or("no request")?.split(' ');
        let (method, target) = (request.next(), request.next().ok_or("no target")?);
        let mut begin = move |status: &str, length: u64| {
            let rest = format!("Content-Length: {length}\r\nConnection: close\r\n\r\n");
            stream.write_all(format!("HTTP/1.1 {status}\r\n{rest}").as_bytes())
        };
        if let Some(query) = target.strip_prefix("/token") {
            let body = match (method, header("authorization")) {
                // containerd tries OAuth 2 first.
                (Some("POST"), _) => return Ok(begin("404 Not Found", 0)?),
                (_, None) => self.token("")?,
                (_, Some(given)) if given == format!("Basic {}", self.login) => {
                    self.token(query)?
                }
                _ => return Ok(begin("401 Unauthorized", 0)?),
            };
            begin("200 OK", body.len() as u64)?;
            return Ok(stream.write_all(body.as_bytes())?);
        }
        let path = self.data.join(target.trim_start_matches('/'));
        let Some(mut file) = File::open(path).ok().filter(|_| !target.contains("..")) else {
            return Ok(begin("404 Not Found", 0)?);
        };
        let size = file.metadata()?.len();
        let from = header("range").and_then(|range| range.strip_prefix("bytes="));
        match from.and_then(|range| range.strip_suffix('-')?.parse::<u64>().ok()) {
            Some(from) if from < size => {
                file.seek(SeekFrom::Start(from))?;
                let range = format!("Content-Range: bytes {from}-{}/{size}", size - 1);
                begin(&format!("206 Partial Content\r\n{range}"), size - from)?;
            }
            _ => begin("200 OK", size)?,
        }
        if method != Some("HEAD") {
            io::copy(&mut file, &mut stream)?;
        }
        Ok(())
    }

    /// Returns a token document that grants every scope in `query`.
    fn token(&self, query: &str) -> Result<String> {
        let query = percent_encoding::percent_decode_str(query).decode_utf8()?;
        let scopes = query.split(['?', '&']).filter_map(|pair| {
            let (name, actions) = pair.strip_prefix("scope=repository:")?.rsplit_once(':')?;
            let actions = Vec::from_iter(actions.split(','));
            Some(json!({"type": "repository", "name": name, "actions": actions}))
        });
        let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
        let header = json!({"typ": "JWT", "alg": "ES256", "x5c": [self.certificate]});
        let claims = json!({
            "iss": SERVICE, "aud": SERVICE, "nbf": now - 60, "iat": now, "exp": now + 900,
            "access": Vec::from_iter(scopes),
        });
        let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let signed = signed.join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes());
        let signature = URL_SAFE_NO_PAD.encode(signature.map_err(|error| error.to_string())?);
        Ok(json!({"token": format!("{signed}.{signature}"), "expires_in": 900}).to_string())
    }
}
