//! An existing cluster behind a jump host, whose owner has customised the logins.

use super::{add_two_more, adopt, down_needs_the_name, remove_the_first};
use crate::harness::prelude::*;
use crate::harness::rack::systems::WITH_SHELLS;
use crate::harness::servers::{FIRST, Servers, THIRD, VERSION};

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

pub fn kubeadm_creates_a_cluster_with_odd_logins(workspace: &Workspace) -> Result<Servers> {
    Servers::start(workspace, &[&WITH_SHELLS; 3])?
        .with_mirror(&[VERSION])?
        .set_up(|servers| {
            servers.init(&[])?;
            servers.deploy_the_shop()?;
            servers.on(1, CONTROL_PLANE)?;
            for (server, login) in [2, 3].into_iter().zip(JOINING) {
                // regent gives a server's own containerd neither the peers' registry mirror nor their sandbox image.
                servers.configure_containerd(server)?;
                servers.on(server, login)?;
            }
            servers.hide_behind_a_jump_host()?;
            servers.add_to_ssh_config(SSH_CONFIG)
        })
}

/// The file for a cluster without manual edits mentions none.
pub fn a_cluster_is_adopted_through_fish_and_noise(servers: &Servers) -> Result {
    adopt(servers, FIRST)?;
    lacks(servers.text()?, "patches").and(lacks(servers.text()?, "static pod"))?;
    contains(
        servers.run("ssh server1 'echo; status current-command'")?,
        "\nfish\n",
    )
}

pub fn nodes_join_through_a_jump_host_and_tcsh(servers: &Servers) -> Result {
    add_two_more(servers)?;
    servers.run("up")?;
    servers.has_nodes("server1 server2 server3")?;
    for node in ["server2", "server3"] {
        contains(servers.run(&format!("ssh {node} hostname"))?, node)?;
    }
    servers.is_unchanged()
}

/// The adopted node is removed, and its server is reused for a node that regent creates.
pub fn the_first_server_becomes_a_new_node(servers: &Servers) -> Result {
    remove_the_first(servers)?;
    // regent cannot tell that all servers mount the directory of the shop's hostPath volume.
    servers.refuses("up", USAGE, &["default/shop (shop)"])?;
    contains(
        servers.run("up --json --discard-data pv/shop")?,
        "rm -r /var/lib/etcd/member",
    )?;
    // The server's own lab directories must still be there.
    servers.on(
        1,
        "ls -d /var/lib/regent/labs /run/regent/labs; /root/tutorial clear",
    )?;
    servers.edit(&format!("{THIRD}]"), &format!("{THIRD}, {FIRST}]"))?;
    servers.run("up")?;
    servers.has_nodes("server1 server2 server3")?;
    down_needs_the_name(servers)
}

pub fn kubeadm_creates_a_cluster(workspace: &Workspace) -> Result<Servers> {
    Servers::for_kubeadm(workspace, &[VERSION], 1, 3)?.set_up(|servers| servers.init(&[]))
}
