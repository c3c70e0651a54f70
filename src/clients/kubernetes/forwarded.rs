//! Points clients at the local port of an API server behind a jump host. See [`regent_load::forwards`].

use std::net::SocketAddr;

use regent_load::forwards;

use super::kubeconfig::{parse, plain};

/// Returns the URL of the local port for a server's URL, and the name that its certificate has.
fn local(server: &str) -> Option<(String, String)> {
    let address = server.strip_prefix("https://")?.trim_end_matches('/');
    let remote: SocketAddr = address.parse().ok()?;
    let local = forwards::route(remote);
    (local != remote).then(|| (format!("https://{local}"), remote.ip().to_string()))
}

/// Makes a client connect to its server's local port, if it has one.
pub(super) fn redirect(config: &mut kube::Config) {
    if let Some((url, name)) = local(&config.cluster_url.to_string())
        && let Ok(url) = url.parse()
    {
        config.cluster_url = url;
        config.tls_server_name.get_or_insert(name);
    }
}

/// Returns a kubeconfig for the local port of this one's server, or `None` if it has none.
pub fn forwarded_kubeconfig(text: &str) -> Option<String> {
    let mut file = parse(text).ok()?;
    let cluster = file.clusters.first_mut()?.cluster.as_mut()?;
    let (url, name) = local(cluster.server.as_deref()?)?;
    cluster.server = Some(url);
    cluster.tls_server_name.get_or_insert(name);
    Some(plain(&file).ok()?.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forwarded_server_keeps_the_name_of_its_certificate() {
        let (remote, port) = ("203.0.113.48:6443", "127.0.0.1:40001");
        let text = format!(
            "{{apiVersion: v1, kind: Config, clusters: [{{name: a, cluster: {{server: 'https://{remote}'}}}}]}}"
        );
        assert_eq!(forwarded_kubeconfig(&text), None);
        let pair = (remote.parse().unwrap(), port.parse().unwrap());
        let _forwards = forwards::Forwards::add(vec![pair]);
        let file = parse(&forwarded_kubeconfig(&text).unwrap()).unwrap();
        let cluster = file.clusters[0].cluster.clone().unwrap();
        assert_eq!(cluster.server, Some(format!("https://{port}")));
        assert_eq!(cluster.tls_server_name.as_deref(), Some("203.0.113.48"));

        let mut config = kube::Config::new(format!("https://{remote}").parse().unwrap());
        redirect(&mut config);
        assert_eq!(config.cluster_url.port_u16(), Some(40001));
        assert_eq!(config.tls_server_name, cluster.tls_server_name);
    }
}
