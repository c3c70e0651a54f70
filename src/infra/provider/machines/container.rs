//! The container nodes that earlier releases created on servers. regent reaches, starts and removes them, and creates
//! none. Everything here blocks.

use regent_model::config::MachineAddress;
use regent_model::event::Events;
use regent_model::name::NodeName;

use super::machine::SetAside;
use super::{Machine, Result};
use crate::lab::Login;
use crate::node::Transport;

/// The script that does all work on a container node's server. Its first argument names a function.
pub(super) const SCRIPT: &str =
    concat!(include_str!("kept-files.sh"), include_str!("container.sh"));

/// The connection to the SSH server of a container node.
pub fn way_in(machine: &MachineAddress) -> Transport {
    Login::from(machine).transport("exec sh /var/lib/regent-node/node/node.sh enter")
}

impl Machine {
    /// Removes the lab's container node. Its volumes and backups stay on the server.
    pub(super) fn remove_container(
        &self,
        node: &NodeName,
        set_aside: SetAside,
        events: &Events,
    ) -> Result<()> {
        // Even without a node, the server may have images or a set-aside disk.
        match self.status()?.owner == self.owner {
            true => self.call_removal((SCRIPT, "remove"), node, set_aside, events),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use camino::{Utf8Path, Utf8PathBuf};
    use regent_model::plan::render::node_proxy;
    use regent_testing::{TempDir, assert_contains, write_file};

    use super::*;
    use crate::testing::eval;

    /// Stands in for the script that a release has left on the server. It notes each call, and whether the node still
    /// had its files.
    const NODE_SCRIPT: &str =
        r#"echo "$1$(test -d "${0%/*}/upper" || echo ' without files')" >>"${0%/*}/../../calls""#;

    const USER_FILES: [&str; 3] = [
        "opt/local-path-provisioner/pvc-1/data",
        "srv/app/data",
        "var/lib/regent/backups/demo.age",
    ];

    const SECRETS: [&str; 4] = [
        "etc/kubernetes/admin.conf",
        "etc/kubernetes/pki/ca.key",
        "etc/ssh/ssh_host_ed25519_key",
        "var/lib/regent/etcd-before-upgrade/db",
    ];

    /// Gives a directory that stands in for `/var/lib` the disk of a container node.
    fn add_disk(lib: &Utf8Path, name: &str) {
        let disk = lib.join("regent-node").join(name);
        write_file(lib.join("regent-node/owner"), "lab/m1\n");
        write_file(disk.join("node.sh"), NODE_SCRIPT);
        write_file(disk.join("var/etcd/member/snap/db"), name);
        for path in USER_FILES.into_iter().chain(SECRETS) {
            write_file(disk.join("upper").join(path), name);
        }
    }

    fn call(lib: &Utf8Path, function: &str) -> String {
        let stand_ins = format!("sync() {{ :; }}; ip() {{ echo \"ip $*\" >>{lib}/calls; }}");
        let script = format!("NODE_DIR={lib}/regent-node; {stand_ins}; {function}");
        let output = eval(SCRIPT, &script).output().unwrap();
        assert!(output.status.success(), "{function}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The directories that the remarks of a removal name.
    fn kept(remarks: &str) -> Vec<Utf8PathBuf> {
        let paths = remarks.split([' ', ';']);
        let roots = paths.filter(|word| word.ends_with("/root"));
        roots.map(Utf8PathBuf::from).collect()
    }

    #[test]
    fn down_keeps_the_volumes_and_backups_of_every_disk_but_no_key() {
        let lib: &Utf8Path = &TempDir::new();
        let disks = ["node", "set-aside-20270101T000000"];
        for disk in disks {
            add_disk(lib, disk);
        }
        let kept = kept(&call(lib, "remove ''"));
        assert_eq!(kept.len(), disks.len());
        for (root, disk) in kept.iter().zip(disks) {
            for path in USER_FILES {
                assert_eq!(fs::read_to_string(root.join(path)).unwrap(), disk);
            }
            assert!(SECRETS.iter().all(|path| !root.join(path).exists()));
        }
        assert!(!lib.join("regent-node").exists());
        let calls = fs::read_to_string(lib.join("calls")).unwrap();
        let flush = format!("ip address flush dev lo to {}/32", node_proxy::ADDRESS.ip());
        assert_eq!(
            calls,
            format!("end\ndrop_tables\n{flush}\nforget_network\nremove without files\n")
        );
        assert_eq!(call(lib, "remove ''; state"), "nobody undefined\n");
    }

    #[test]
    fn a_disk_that_was_set_aside_outlasts_the_removal_of_its_node() {
        let lib: &Utf8Path = &TempDir::new();
        add_disk(lib, "node");
        add_disk(lib, "set-aside-1");
        assert_eq!(kept(&call(lib, "remove keep-set-aside")).len(), 1);
        let disk = lib.join("regent-node/set-aside-1");
        assert!(disk.join("var/etcd/member/snap/db").exists());
        assert!(disk.join("upper/etc/kubernetes/pki/ca.key").exists());
        assert_eq!(call(lib, "state"), "lab/m1 undefined\n");
    }

    /// Otherwise a conversion would go on, and find its server taken.
    #[test]
    fn a_node_exists_until_its_removal_has_finished() {
        let lib: &Utf8Path = &TempDir::new();
        add_disk(lib, "node");
        assert_contains(&call(lib, "keep_files_of $NODE_DIR/node ''"), "rm -r");
        assert_eq!(call(lib, "state"), "lab/m1 off\n");
    }

    #[test]
    fn a_link_in_the_container_does_not_lead_to_the_servers_files() {
        let lib: &Utf8Path = &TempDir::new();
        add_disk(lib, "node");
        let (own, link) = (lib.join("own"), lib.join("regent-node/node/upper/root"));
        write_file(own.join(".ssh/authorized_keys"), "key");
        std::os::unix::fs::symlink(&own, link).unwrap();
        call(lib, "remove ''");
        assert!(own.join(".ssh/authorized_keys").exists());
    }
}
