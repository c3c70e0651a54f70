//! Connections, logins, retries and mirrors, and the requests for manifests.

mod explain;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use oci_client::RegistryOperation;
use oci_client::client::{Certificate, CertificateEncoding, ClientConfig, ClientProtocol};
use oci_client::errors::OciDistributionError as LibraryError;
use oci_client::secrets::RegistryAuth;
use regent_model::config::{Architecture, Registries, RegistryTls};
use tokio::runtime::{Builder, Runtime};

use self::explain::{excerpt, reason};
use super::manifest::ACCEPTED;
use super::settings::authorities;
use super::{Digest, Endpoint, Image, Manifest, OciError, Reference, credentials, endpoints};
use crate::download::{Proxies, USER_AGENT};

/// The timeout for a request without a large body, and for a transfer that makes no progress.
pub(super) const STALL: Duration = Duration::from_secs(30);

/// The attempts at a registry that answers 429 or 5xx, or breaks a connection.
const ATTEMPTS: u32 = 5;

/// The pause before the second attempt. It doubles with each further one.
const PAUSE: Duration = Duration::from_millis(500);

/// A client for any number of registries. Every method blocks, and may be called from any thread.
#[derive(derive_more::Debug)]
#[debug("Client({registries:?})")]
pub struct Client {
    registries: Registries,
    /// The timeout for connecting, and for the first answer of a host.
    connect_timeout: Duration,
    /// The attempts at a host that accepts no connection.
    connect_attempts: u32,
    runtime: OnceLock<Runtime>,
    /// The library's clients by URL. Each keeps its connections and tokens.
    hosts: Mutex<BTreeMap<String, (oci_client::Client, RegistryAuth)>>,
    /// The repositories at which a login has succeeded.
    logins: Mutex<BTreeSet<(String, String, RegistryOperation)>>,
}

/// One repository on one endpoint.
#[derive(Clone)]
pub(super) struct Repository {
    pub(super) library: oci_client::Client,
    pub(super) reference: oci_client::Reference,
    pub(super) host: String,
    auth: RegistryAuth,
}

/// The reason why one attempt failed.
#[derive(derive_more::From)]
pub(super) enum Failed {
    #[from]
    Library(LibraryError),
    /// The host does not answer.
    Silent(Duration),
    /// A transfer broke off. `progressed` if it got further than any before it.
    Broken { reason: String, progressed: bool },
    /// Another attempt cannot help.
    #[from(crate::FileError)]
    Final(OciError),
}

impl Client {
    /// Creates a client. It reads no file and opens no connection yet.
    pub fn new(registries: &Registries) -> Self {
        Self::with(registries, Duration::from_secs(10), 2)
    }

    /// Creates a client that gives up on an unreachable host after one attempt of three seconds.
    pub fn quick(registries: &Registries) -> Self {
        Self::with(registries, Duration::from_secs(3), 1)
    }

    fn with(registries: &Registries, connect_timeout: Duration, connect_attempts: u32) -> Self {
        Self {
            registries: registries.clone(),
            connect_timeout,
            connect_attempts,
            runtime: OnceLock::new(),
            hosts: Mutex::default(),
            logins: Mutex::default(),
        }
    }

    /// Returns the digest of a reference's manifest or index.
    ///
    /// # Errors
    /// As for [`manifest`](Self::manifest).
    pub fn resolve(&self, reference: &Reference) -> Result<Digest, OciError> {
        Ok(self.manifest(reference)?.digest)
    }

    /// Downloads a manifest or an index: by digest if the reference has one, else by tag.
    ///
    /// # Errors
    /// When no mirror supplies it, or one supplies other content.
    pub fn manifest(&self, reference: &Reference) -> Result<Manifest, OciError> {
        let what = reference.to_string();
        let bytes = self.pull(reference, &what, |from| async move {
            let (library, auth) = (&from.library, &from.auth);
            let request = library.pull_manifest_raw(&from.reference, auth, &ACCEPTED);
            Ok(within(STALL, request).await?.0.to_vec())
        })?;
        // The library has compared it with the digest in the reference.
        Manifest::parse(bytes)
    }

    /// Downloads the manifests of an image for linux/amd64.
    ///
    /// # Errors
    /// Also when an index has no such image.
    pub fn image(&self, reference: &Reference) -> Result<Image, OciError> {
        self.image_for(reference, Architecture::Amd64)
    }

    /// Like [`image`](Self::image), for any architecture. An image without an index is taken to be for amd64.
    pub(crate) fn image_for(
        &self,
        reference: &Reference,
        architecture: Architecture,
    ) -> Result<Image, OciError> {
        let root = self.manifest(reference)?;
        if !root.is_index() && architecture.is_amd64() {
            return Ok(Image {
                index: None,
                manifest: root,
            });
        }
        let reason = format!("has no image for linux/{architecture}");
        let missing = || OciError::invalid(reference, reason.as_str());
        let entry = root.linux(architecture).ok_or_else(missing)?;
        let manifest = self.manifest(&reference.with_digest(entry.digest))?;
        if manifest.is_index() {
            return Err(missing());
        }
        let index = Some(root);
        Ok(Image { index, manifest })
    }

    /// Uploads a manifest under the reference's tag, or else under its own digest. Its blobs must be there already.
    ///
    /// # Errors
    /// When the registry is unreachable, or refuses it.
    pub fn push_manifest(&self, to: &Reference, manifest: &Manifest) -> Result<(), OciError> {
        let to = Reference {
            digest: to.tag.is_none().then_some(manifest.digest),
            ..to.clone()
        };
        let media_type = hyper::header::HeaderValue::from_str(&manifest.media_type)
            .map_err(|_| OciError::invalid(&to, "has an unsupported media type"))?;
        let media_type = &media_type;
        self.push(&to, &to.to_string(), |to| async move {
            let (bytes, media_type) = (manifest.bytes.clone(), media_type.clone());
            let request = to
                .library
                .push_manifest_raw(&to.reference, bytes, media_type);
            within(STALL, request).await.map(drop)
        })
    }

    /// Runs a request at each mirror until one succeeds. Wrong content ends the search at once.
    pub(super) fn pull<T: Send, F: Future<Output = Result<T, Failed>>>(
        &self,
        reference: &Reference,
        what: &str,
        request: impl Fn(Repository) -> F + Sync,
    ) -> Result<T, OciError> {
        // A caller may fall back to another source if a registry is unreachable, so that must not hide other errors.
        let rank = |error: &OciError| match error {
            OciError::Unreachable { .. } => 2,
            OciError::NotFound { .. } => 1,
            _ => 0,
        };
        let (operation, mut errors) = (RegistryOperation::Pull, Vec::new());
        for endpoint in endpoints(&self.registries, &reference.registry) {
            match self.run(&endpoint, reference, operation, what, &request) {
                Err(error @ (OciError::WrongDigest { .. } | OciError::File(_))) => {
                    return Err(error);
                }
                Err(error) => errors.push(error),
                done => return done,
            }
        }
        let worst = errors.into_iter().min_by_key(rank);
        Err(worst.unwrap_or_else(|| OciError::settings(&reference.registry, "it has no mirror")))
    }

    /// Runs a request at the registry itself.
    pub(super) fn push<T: Send, F: Future<Output = Result<T, Failed>>>(
        &self,
        reference: &Reference,
        what: &str,
        request: impl Fn(Repository) -> F + Sync,
    ) -> Result<T, OciError> {
        let endpoint = Endpoint::of(&self.registries, &reference.registry);
        self.run(
            &endpoint,
            reference,
            RegistryOperation::Push,
            what,
            &request,
        )
    }

    /// Logs in and runs a request, with back-off. It uses a thread of its own, because the caller may be inside another
    /// runtime, and because the library panics on some answers.
    fn run<T: Send, F: Future<Output = Result<T, Failed>>>(
        &self,
        endpoint: &Endpoint,
        reference: &Reference,
        operation: RegistryOperation,
        what: &str,
        request: &(impl Fn(Repository) -> F + Sync),
    ) -> Result<T, OciError> {
        let attempts = || {
            let repository = self.repository(endpoint, reference)?;
            let runtime = self.runtime(&endpoint.host)?;
            let mut failures = 0;
            loop {
                let attempt = runtime.block_on(async {
                    self.log_in(&repository, operation).await?;
                    request(repository.clone()).await
                });
                let failed = match attempt {
                    Ok(done) => return Ok(done),
                    Err(failed) => failed,
                };
                failures = match failed {
                    Failed::Broken { progressed, .. } if progressed => 1,
                    _ => failures + 1,
                };
                let allowed = match &failed {
                    Failed::Silent(_) => self.connect_attempts,
                    Failed::Library(LibraryError::RequestError(error)) if error.is_connect() => {
                        self.connect_attempts
                    }
                    _ => ATTEMPTS,
                };
                let error = repository.explain(failed, what);
                if !error.is_unreachable() || failures >= allowed {
                    return Err(error);
                }
                tracing::debug!(%error, failures, "retrying");
                thread::sleep(PAUSE * (1 << (failures - 1)));
            }
        };
        thread::scope(|scope| scope.spawn(attempts).join()).unwrap_or_else(|panic| {
            let message = panic.downcast_ref::<String>().map_or("", String::as_str);
            let reason = format!("the registry client failed: {}", excerpt(message));
            Err(OciError::settings(&endpoint.host, reason))
        })
    }

    /// Logs in once per repository. The library would do so by itself, but then it drops the reason of a failure.
    async fn log_in(&self, at: &Repository, operation: RegistryOperation) -> Result<(), Failed> {
        let repository = at.reference.repository().to_owned();
        let key = (at.host.clone(), repository, operation);
        if !locked(&self.logins).contains(&key) {
            let login = at.library.auth(&at.reference, &at.auth, operation);
            within(self.connect_timeout * 2, login).await?;
            locked(&self.logins).insert(key);
        }
        Ok(())
    }

    fn runtime(&self, host: &str) -> Result<&Runtime, OciError> {
        if let Some(runtime) = self.runtime.get() {
            return Ok(runtime);
        }
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| OciError::settings(host, error.to_string()))?;
        Ok(self.runtime.get_or_init(|| runtime))
    }

    fn repository(&self, endpoint: &Endpoint, of: &Reference) -> Result<Repository, OciError> {
        let mut hosts = locked(&self.hosts);
        let (library, auth) = match hosts.get(&endpoint.url()) {
            Some(known) => known.clone(),
            None => self.configure(endpoint)?,
        };
        hosts.insert(endpoint.url(), (library.clone(), auth.clone()));
        let name = match endpoint.prefix.as_str() {
            "" => of.repository.clone(),
            prefix => format!("{prefix}/{}", of.repository),
        };
        let (origin, tag) = (of.registry.clone(), of.tag.as_deref().unwrap_or("latest"));
        let is_mirror = origin != endpoint.host;
        let address = endpoint.address().to_owned();
        let registry = if is_mirror { origin } else { address.clone() };
        let mut reference = match of.digest {
            Some(digest) => oci_client::Reference::with_digest(registry, name, digest.to_string()),
            None => oci_client::Reference::with_tag(registry, name, tag.to_owned()),
        };
        if is_mirror {
            // Adds `?ns=REGISTRY`, as containerd does, for mirrors that serve several registries.
            reference.set_mirror_registry(address);
        }
        Ok(Repository {
            library,
            reference,
            host: endpoint.host.clone(),
            auth,
        })
    }

    fn configure(&self, at: &Endpoint) -> Result<(oci_client::Client, RegistryAuth), OciError> {
        // An error means that a provider is installed already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let auth = match credentials(&self.registries, &at.host)? {
            Some(login) => RegistryAuth::Basic(login.username, login.password),
            None => RegistryAuth::Anonymous,
        };
        let authorities = authorities(&self.registries, &at.host)?.into_iter();
        let authorities = authorities.map(|data| Certificate {
            encoding: CertificateEncoding::Der,
            data,
        });
        let proxies = Proxies::of_environment();
        let config = ClientConfig {
            protocol: match at.tls {
                RegistryTls::None => ClientProtocol::Http,
                _ => ClientProtocol::Https,
            },
            accept_invalid_certificates: at.tls == RegistryTls::SkipVerify,
            extra_root_certificates: authorities.collect(),
            // One streamed request per blob: some hosted registries refuse chunks.
            use_monolithic_push: true,
            connect_timeout: Some(self.connect_timeout),
            user_agent: USER_AGENT,
            https_proxy: proxies.https,
            http_proxy: proxies.http,
            no_proxy: Some(proxies.exempt),
            ..ClientConfig::default()
        };
        let library = oci_client::Client::try_from(config);
        let library = library.map_err(|error| OciError::settings(&at.host, reason(error)))?;
        Ok((library, auth))
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // A plain drop waits for a hanging DNS lookup, and panics inside another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Bounds the time of a request.
pub(super) async fn within<T>(
    time: Duration,
    request: impl Future<Output = Result<T, LibraryError>>,
) -> Result<T, Failed> {
    let answer = tokio::time::timeout(time, request).await;
    Ok(answer.map_err(|_| Failed::Silent(time))??)
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
