//! Servers whose owners have customised their logins.

use std::fs;

use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::process::says;
use crate::harness::rack::systems::WITH_SHELLS;
use crate::harness::servers::Servers;
use crate::scenarios::expect;

/// Root's shell is fish, with a noisy profile. Root's kubeconfig names a closed port, and its kuberc breaks `kubectl get`.
const CONTROL_PLANE: &str = r#"
chsh --shell /usr/bin/fish
mkdir -p ~/.config/fish ~/.kube
echo 'seq 25; printf "\e[1mno newline"; echo warning >&2; umask 077' >~/.config/fish/config.fish
sed 's|server: .*|server: https://127.0.0.1:9|' /etc/kubernetes/admin.conf >~/.kube/config
echo '{"apiVersion": "kubectl.config.k8s.io/v1beta1", "kind": "Preference",
    "defaults": [{"command": "get", "options": [{"name": "as", "default": "nobody"}]}]}' >~/.kube/kuberc
"#;

/// The logins of the two servers that join.
const JOINING: [&str; 2] = [
    r#"sed -i '1i seq 25; trap "echo bye" EXIT; umask 077' ~/.bashrc"#,
    "chsh --shell /usr/bin/tcsh; echo 'seq 25; echo -n no newline' >~/.tcshrc",
];

/// Options that are meant for interactive sessions.
const SSH_CONFIG: &str = "RequestTTY force\nRemoteCommand tmux attach\nPermitLocalCommand yes\nLocalCommand echo connected\n";

/// The cases LOGIN-NOISE, FISH and ROOT-KUBECONFIG: such a cluster is adopted and made highly available.
pub fn adopted_with_fish_noise_and_another_kubeconfig(image: &NodeImage) -> Seen {
    let servers = Servers::with_a_cluster_on(image, &WITH_SHELLS)?;
    servers.on(0, CONTROL_PLANE)?;
    servers.on(1, JOINING[0])?;
    servers.on(2, JOINING[1])?;
    let ssh_config = servers.directory()?.join("ssh_config");
    fs::write(&ssh_config, fs::read_to_string(&ssh_config)? + SSH_CONFIG)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, free) = servers.addresses();

    let adopted = regent(&["adopt", "--ssh", &addresses[0]])?;
    expect(adopted.contains("cluster.yaml; nothing to do"), adopted)?;
    let shell = regent(&["ssh", "server1", "echo; status current-command"])?;
    expect(shell.lines().any(|line| line == "fish"), shell)?;

    let machines = format!("  machines: [{}]\n", addresses[1..].join(", "));
    servers.edit("  endpoint: none\n", &machines)?;
    let balancer = format!("loadBalancer:\n  on: controlPlane\n  address: {free}\n");
    servers.edit("loadBalancer:\n", &balancer)?;
    regent(&["up"])?;
    let nodes = regent(&["kubectl", "get", "nodes", "--output=name"])?;
    expect(nodes == "node/server1\nnode/server2\nnode/server3\n", nodes)?;
    for node in ["server2", "server3"] {
        let name = regent(&["ssh", node, "hostname"])?;
        expect(name.contains(node), name)?;
    }
    servers.end()?;
    Ok("adopted through fish; nodes joined through bash and tcsh".to_owned())
}
