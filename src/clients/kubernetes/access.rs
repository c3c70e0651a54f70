//! Loads a user's kubeconfig, for any cluster.

use std::io;

use camino::Utf8Path;
use kube::client::ConfigExt as _;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use regent_load::Endpoint;

use super::kubeconfig::without_lines;
use super::{ANSWER, Expiry, Kubernetes, KubernetesError, failed};

/// A choice of cluster, as with kubectl's flags of the same names.
#[derive(Debug, Clone, Copy)]
pub struct Access<'a> {
    /// A kubeconfig; without one those that kubectl would take.
    pub kubeconfig: Option<&'a Utf8Path>,
    /// One of its contexts; without one the current.
    pub context: Option<&'a str>,
}

impl Access<'_> {
    /// The endpoint for clients that speak HTTP themselves. Its name is resolved once, so that DNS does not affect
    /// measurements.
    ///
    /// # Errors
    /// When the kubeconfig cannot be loaded, or its server does not resolve.
    pub async fn endpoint(self) -> Result<Endpoint, KubernetesError> {
        resolve_server(&self.config().await?).await
    }

    /// The endpoint for load clients, which authenticate only with a certificate.
    ///
    /// # Errors
    /// As for [`endpoint`](Self::endpoint), and when the user has no certificate or the kubeconfig names a proxy.
    pub async fn endpoint_for_load(self) -> Result<Endpoint, KubernetesError> {
        let config = self.config().await?;
        if let Some(host) = config.proxy_url.as_ref().and_then(|proxy| proxy.host()) {
            return Err(KubernetesError::Proxy(host.to_owned()));
        }
        let user = &config.auth_info;
        let certified = user.client_certificate.is_some() || user.client_certificate_data.is_some();
        let has_login =
            user.token.is_some() || user.token_file.is_some() || user.username.is_some();
        if !certified && has_login {
            return Err(KubernetesError::Token);
        }
        Expiry::of(user, false).check()?;
        resolve_server(&config).await
    }

    /// A client of its API.
    ///
    /// # Errors
    /// When there is no such kubeconfig.
    pub async fn connect(self) -> Result<Kubernetes, KubernetesError> {
        Kubernetes::of(self.config().await?, false, ANSWER)
    }

    /// Like [`connect`](Self::connect), but the client sends each request once.
    ///
    /// # Errors
    /// When there is no such kubeconfig.
    pub async fn connect_once(self) -> Result<Kubernetes, KubernetesError> {
        let mut config = self.config().await?;
        config.default_retry = false;
        Kubernetes::of(config, false, ANSWER)
    }

    /// Whether both lead to one cluster, judging by the CAs that they trust. False if either cannot be loaded.
    pub async fn is_same_cluster(self, other: Access<'_>) -> bool {
        let own = self.config().await.ok().and_then(|it| it.root_cert);
        let others = other.config().await.ok().and_then(|it| it.root_cert);
        let both = own.zip(others);
        both.is_some_and(|(own, others)| own.iter().any(|ca| others.contains(ca)))
    }

    async fn config(self) -> Result<kube::Config, KubernetesError> {
        let error = |source| KubernetesError::Kubeconfig {
            path: self
                .kubeconfig
                .unwrap_or("of $KUBECONFIG or ~/.kube/config".into())
                .to_owned(),
            source: Box::new(without_lines(source)),
        };
        let file = match self.kubeconfig {
            Some(path) => Kubeconfig::read_from(path),
            None => Kubeconfig::read(),
        };
        let options = KubeConfigOptions {
            context: self.context.map(str::to_owned),
            ..KubeConfigOptions::default()
        };
        loaded(file.map_err(error)?, &options).await.map_err(error)
    }
}

/// Resolves a configuration's server.
async fn resolve_server(config: &kube::Config) -> Result<Endpoint, KubernetesError> {
    let url = &config.cluster_url;
    // An IPv6 address is in brackets.
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let tls = config.rustls_client_config();
    let tls = tls.map_err(failed(
        "get a request, because the kubeconfig's TLS settings are unusable",
    ))?;
    let found = tokio::net::lookup_host((host, url.port_u16().unwrap_or(443))).await;
    let found = found.and_then(|mut found| found.next().ok_or(io::ErrorKind::NotFound.into()));
    let address = found.map_err(|source| KubernetesError::Unresolved {
        host: host.to_owned(),
        source,
    })?;
    let name = config.tls_server_name.as_deref().unwrap_or(host);
    Ok(Endpoint::named(address, name, tls)?)
}

/// A placeholder proxy, which keeps kube from reading the environment's.
const NO_PROXY: &str = "none";

/// Loads a kubeconfig without the environment's proxy, which is meant for downloads: kube would use it, or fail to
/// parse it. A proxy in the kubeconfig itself is kept.
pub(super) async fn loaded(
    mut file: Kubeconfig,
    options: &KubeConfigOptions,
) -> Result<kube::Config, KubeconfigError> {
    let clusters = file.clusters.iter_mut();
    for cluster in clusters.filter_map(|named| named.cluster.as_mut()) {
        let named = cluster.proxy_url.take().filter(|url| !url.is_empty());
        cluster.proxy_url = named.or_else(|| Some(NO_PROXY.to_owned()));
    }
    let mut config = kube::Config::from_custom_kubeconfig(file, options).await?;
    config.proxy_url = config.proxy_url.filter(|url| url != NO_PROXY);
    // A credential plugin may be given the cluster's settings too.
    let exec = config.auth_info.exec.as_mut();
    if let Some(for_plugin) = exec.and_then(|exec| exec.cluster.as_mut()) {
        for_plugin.proxy_url = for_plugin.proxy_url.take().filter(|url| url != NO_PROXY);
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_kubeconfig_names_a_proxy() {
        for (named, proxy) in [
            ("", None),
            ("proxy-url: ''", None),
            ("proxy-url: http://proxy:3128", Some("http://proxy:3128/")),
        ] {
            let text = format!(
                "current-context: one
contexts: [{{name: one, context: {{cluster: one, user: one}}}}]
clusters: [{{name: one, cluster: {{server: 'https://10.0.0.1:6443', {named}}}}}]
users: [{{name: one, user: {{exec: {{command: login, provideClusterInfo: true}}}}}}]
"
            );
            let file = Kubeconfig::from_yaml(&text).unwrap();
            let config = loaded(file, &KubeConfigOptions::default()).await.unwrap();
            let taken = config.proxy_url.map(|url| url.to_string());
            assert_eq!(taken.as_deref(), proxy, "{named}");
            let for_plugin = config.auth_info.exec.unwrap().cluster.unwrap().proxy_url;
            assert_eq!(for_plugin.is_some(), proxy.is_some(), "{named}");
        }
    }

    /// The error names the proxy, instead of reporting an unreachable API.
    #[tokio::test]
    async fn a_load_goes_through_no_proxy() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "current-context: one
contexts: [{name: one, context: {cluster: one, user: one}}]
clusters: [{name: one, cluster: {server: 'https://10.0.0.1:6443', proxy-url: 'http://ada:secret@proxy:3128'}}]
users: [{name: one, user: {}}]
";
        std::fs::write(file.path(), text).unwrap();
        let access = Access {
            kubeconfig: Utf8Path::from_path(file.path()),
            context: None,
        };
        let refused = access.endpoint_for_load().await.unwrap_err().to_string();
        assert!(refused.contains("the proxy proxy,"), "{refused}");
    }

    /// Runs the proxy test in a child process, so that its environment does not affect other tests.
    #[test]
    fn the_proxy_of_the_environment_is_ignored() {
        let test = "kubernetes::access::tests::only_the_kubeconfig_names_a_proxy";
        for proxy in ["http://proxy:3128", r"http://CORP\ada:pw@proxy:3128"] {
            let mut again = std::process::Command::new(std::env::current_exe().unwrap());
            again.args(["--exact", test]).env("HTTPS_PROXY", proxy);
            let stdout = String::from_utf8(again.output().unwrap().stdout).unwrap();
            assert!(stdout.contains("1 passed"), "{proxy}: {stdout}");
        }
    }
}
