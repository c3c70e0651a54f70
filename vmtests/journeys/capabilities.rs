//! What steps can prove, and the page that says where each is proven.

use std::fmt::Write as _;

use crate::runner::journey::{Journey, Suite};

/// What a capability is tested against.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Basis {
    Real,
    /// If no step proves it, tests without a cluster do.
    StandIn,
    Never,
}

pub struct Row {
    pub capability: Capability,
    pub basis: Basis,
    section: &'static str,
    name: &'static str,
    limits: &'static str,
}

/// Each row has the variant, its basis, its name on the page, and its limits.
macro_rules! capabilities {
    ($($section:literal { $($variant:ident, $basis:ident, $name:literal $(, $limits:literal)?;)+ })+) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Capability { $($($variant,)+)+ }

        pub const ROWS: &[Row] = &[$($(Row {
            capability: Capability::$variant,
            basis: Basis::$basis,
            section: $section,
            name: $name,
            limits: concat!($($limits)?),
        },)+)+];
    };
}

capabilities! {
    "Platforms" {
        Containers, Real, "Labs of containers", "On Debian 12 with cgroup v1 or v2. CPU weights were checked on v1 only.";
        Workstation, Real, "A host with systemd, cgroup v2, AppArmor, Docker and its own libvirt", "An emulated Debian 13, not real hardware and not Ubuntu. The Debian package, one control-plane node, one worker and a reboot; no verdict.";
        Machines, Real, "Virtual machines without Kubernetes", "Emulated.";
        ClustersOnMachines, Real, "Clusters on virtual machines", "Emulated. No snapshots or upgrades.";
        MachineFailover, Real, "Three control-plane virtual machines lose their leader", "Emulated, with clocks slowed 20 times. The lost node is not started again, and no budget is required.";
        MachineFeatures, Real, "Egress, the image cache, `load`, ports, add-ons, `stop` and checks on a virtual machine", "One emulated node, with the mirror's images.";
        Kvm, StandIn, "KVM", "On an emulated processor, `doctor` boots its test guest and libvirt starts a node, which is paused at once. No cluster has run under KVM.";
        SharedLibvirt, Real, "The system's libvirt";
        RemoteLibvirt, StandIn, "libvirt on another host", "A second daemon on the same machine, and a script for `ssh`.";
        Debian, Real, "Debian 12 and 13 on servers", "The servers are system containers.";
        OwnKernel, Real, "A server with its own kernel, AppArmor, NFS and a reboot", "One emulated worker.";
        Ubuntu, StandIn, "Ubuntu on servers", "Debian 13 with Ubuntu 26.04's Rust coreutils, its Rust `sudo` and systemd-resolved. Not its kernel or AppArmor profiles.";
        Rhel, StandIn, "The RHEL family on servers", "A Debian without dpkg, and scripts for `rpm`, `dnf` and `restorecon`.";
        Arm64, StandIn, "arm64 servers", "Only their downloads. No source build for arm64 has run.";
        Hardware, Never, "Real server hardware";
        HostedCi, StandIn, "The workflows for GitHub and GitLab", "Never on those services, and without a cache. In Docker, `failover.sh` installs regent and creates a lab. The long suite runs its matrix, and lints the workflows.";
    }
    "Sources and versions" {
        SourceBuild, Real, "A source build of the default version";
        BuiltVersions, Real, "Every built-in version, and the upgrades between them";
        Downloads, StandIn, "Downloads from upstream", "A [local mirror](../contributing/testing.md#the-mirror) with conda-forge's Kubernetes. No test contacts dl.k8s.io, github.com or registry.k8s.io.";
        UpstreamAddons, StandIn, "The file from `init` with `source: upstream`", "The mirror serves regent's builds under upstream's names.";
        OldestVersion, Real, "A failover on 1.31.4, 1.33.4 and 1.34.3", "With budgets of 30 s or more. A source build of 1.37.3 passed manually. No real Kubernetes before 1.31 has run.";
        DroppedPackages, StandIn, "Packages that Debian has dropped", "A local copy of the snapshot archive. No whole image was built from newer versions.";
        Bundles, Real, "Bundles and binary caches", "Debian's `docker-registry` 2.8 with TLS, tokens and redirects. Not through a proxy, and no bundle with pinned images.";
        HostedRegistries, Never, "Docker Hub and other hosted registries";
        Releases, Real, "Labs, snapshots, backups and servers from released commits";
    }
    "Labs" {
        Addons, Real, "Add-ons", "With regent's own builds, not upstream's images. Not on servers or in twins.";
        Flannel, Real, "Flannel";
        Egress, Real, "Egress", "From a simulated host to a network of the test.";
        ImageCache, Real, "The image cache", "Debian's `docker-registry` with TLS, tokens and redirects.";
        Load, Real, "`regent load`", "From archives, a registry and root's Podman. Not on servers.";
        Docker, StandIn, "`regent load` from Docker, and as the user who called `sudo`", "A script.";
        Access, Real, "The kubeconfig context and ports", "A watch through them was not tried across the loss of a control-plane node.";
        Mounts, Real, "Mounts", "On virtual machines, only without Kubernetes.";
        StopAndStart, Real, "`stop` and `start`";
        HostReboot, StandIn, "A reboot of the lab's host", "The lab is killed, and its state in `/run` cleared.";
        Snapshots, Real, "Snapshots";
        Import, Real, "Importing a kind configuration";
        Settings, Real, "Flags, patches, manifests, images and encrypted Secrets";
        TwoBalancers, Real, "Two load balancers";
        EtcdNodes, Real, "etcd on nodes of its own";
        OwnEtcd, Real, "An existing etcd";
        ManyPods, Real, "5,000 pods", "They are never scheduled. The largest cluster that has run had 20 workers.";
    }
    "Operations" {
        Repair, Real, "Repair of damaged nodes";
        KilledUp, Real, "`up` resumes after kills", "A seeded sample of the failpoints.";
        KilledOperations, Real, "Operations resume after kills, also with etcd's leader", "A seeded sample.";
        EveryFailpoint, Real, "The same at every failpoint";
        Migration, Real, "Migration from one control-plane node to three, under load";
        NewSettings, Real, "Changing the flags of a running cluster", "In a lab of virtual machines, it has not run.";
        FullEtcd, Real, "Raising the quota of a full etcd";
        Timers, Real, "Changing the timers of a running cluster", "A restart of the API servers [can fail a request](tuning.md#planned-removal-of-a-control-plane-node) of a client that never resends.";
        Replacement, Real, "`replace`";
        Preflight, Real, "The preflight and the data check";
        UpgradeInPlace, Real, "Upgrades in place", "The upgrade of containerd has only stand-ins.";
        UpgradeByNewNodes, Real, "Upgrades by new nodes";
        EtcdPatch, Real, "The etcd patch release before 3.6", "In place, on a stacked etcd. Upgrades by new nodes and an external etcd have only stand-ins.";
        Renewal, Real, "Renewal of certificates";
        CaRotation, Real, "`rotate ca`";
        TokenKey, Real, "`rotate service-account-key`";
        SecretsKey, Real, "`rotate secrets-key`";
        Backups, Real, "Backups, and a cluster from one";
        LostQuorum, Real, "Recovery from a lost quorum";
        UnattendedRenewal, Real, "Nodes renew their certificates without regent", "With certificates of five minutes. The restart for an API server's loopback certificate has met only stand-ins.";
        S3, Real, "Backups in S3-compatible storage, and a cluster from one", "SeaweedFS over plain HTTP. Not AWS, and not TLS.";
        Reboot, Real, "`reboot`", "The servers are system containers, so no kernel restarts.";
        Causes, Real, "`status` names the cause of a failure", "A full disk, damaged etcd data, the kernel's kills, a dead webhook and stopped programs. The other rules have met only recorded answers.";
        Metrics, Real, "Metrics and alert rules", "Checked with `promtool`.";
        Team, Real, "Several operators share a cluster's record and lock", "Two state directories and git clones on one machine.";
        OtherBackups, Never, "The steps for a backup of another Kubernetes version";
    }
    "Verdicts" {
        Failover, Real, "A power cut of etcd's leader passes";
        FailingVerdict, Real, "A broken promise fails";
        OtherFaults, Real, "The other faults of a lab";
        MachineFaults, Real, "Disk and clock faults, and `packet-delay` on a server", "On a virtual machine without a cluster.";
        ServerFaults, Real, "Faults on servers revert themselves";
        Checks, Real, "Checks of an application";
        Workloads, Real, "The impact on workloads";
        Attachments, StandIn, "Stuck volume attachments", "Synthetic recordings, without a CSI driver.";
        Redis, Real, "The guide with Redis";
        Rehearsal, Real, "`rehearse`";
        Matrix, Real, "A matrix of one cell";
        WholeMatrix, Real, "The built-in matrices";
        Gate, Real, "The regression gate and its false alarms";
        UnhealthyMaster, Real, "Clients leave a master that is half alive", "In labs and on servers, all of them containers.";
        NodeProxy, Real, "A node keeps the API when its proxy fails", "No CNI plugin with NetworkPolicies has run beside the proxy.";
        Overload, Real, "An overloaded host causes no failover";
    }
    "Servers" {
        HostNodes, Real, "A new cluster of host nodes";
        BalancerServers, Real, "Servers as dedicated load balancers";
        Conversion, Real, "Converting container nodes to host nodes", "A released regent creates the containers. Their upgrade in place is tested only on the nodes of a lab.";
        WithoutRoot, Real, "Managing servers without root";
        Logins, Real, "Jump hosts and noisy logins", "Tests without a cluster log in with bash, dash, zsh, fish and tcsh.";
        Adoption, Real, "`adopt`";
        Inventory, Real, "`adopt` with an Ansible inventory";
        ChangedClusters, Real, "Adopting a cluster that its owner has changed", "Restated flags, no kube-proxy, a client pinned to one API server, etcd declared external, and a v1beta3 configuration that names 1.28.";
        OtherInstallers, StandIn, "Adopting Kubespray, kube-vip, CRI-O or version skew", "Descriptions of such clusters. A backup's snapshot was also taken from a real etcd 3.4.";
        Layouts, Real, "Other ports, directories, repositories and subnets, and dual stack", "No IPv6 traffic, no IPv6 as the first family, no upgrades, faults or whole rehearsal with these keys, and no `init --ssh` across subnets.";
        Peers, Real, "New nodes copy their peers", "Static pods, kubelet, containerd 1.7 and a local, unsigned apt repository. Images are pulled with `ctr`, not `crictl`.";
        PeerSettings, StandIn, "Peers with rpm, proxies, kube-vip, IPVS, cloud providers or old mirror settings", "The needs of CSI drivers were not checked against the drivers.";
        NoRegistry, Real, "New nodes without a registry";
        OwnBalancer, Real, "An external load balancer";
        AdoptedEtcd, Real, "An adopted cluster with an external etcd";
        AdoptedUpgrade, Real, "Upgrading adopted nodes under load";
        AdoptedBackups, Real, "Restoring an adopted cluster on other servers";
        AdoptedRehearsal, Real, "Rehearsals of an adopted cluster";
        LostServer, Real, "Replacing a lost server";
        PlainKubeadm, Real, "Plain kubeadm upgrades regent's nodes";
    }
}

const INTRODUCTION: &str = "\
# What is tested

<!-- Generated from vmtests/journeys. -->

Each row names the most frequent [suite](../contributing/testing.md) that proves it on a real cluster, and a journey of that
suite. \"Stand-in\" means that a part was simulated; without a suite, only tests that need no cluster cover it.
";

/// The most frequent suite with a step that proves the capability, and that step's journey.
pub fn proof(capability: Capability, all: &[Journey]) -> Option<(Suite, &'static str)> {
    let proofs = all.iter().flat_map(|journey| {
        let steps = journey.steps.iter().chain([&journey.fixture]);
        let proving = steps.filter(move |step| step.proves.contains(&capability));
        proving.map(|step| (step.suite, journey.name))
    });
    proofs.min()
}

/// The text of `docs/reference/tested.md`.
pub fn page(all: &[Journey]) -> String {
    let mut page = INTRODUCTION.to_owned();
    for rows in ROWS.chunk_by(|one, next| one.section == next.section) {
        let section = rows[0].section;
        let _ = writeln!(
            page,
            "\n## {section}\n\n| What | Tested | Limits |\n|---|---|---|"
        );
        for row in rows {
            let place = proof(row.capability, all).map(|(suite, journey)| match suite {
                Suite::Ci => format!("in CI (`{journey}`)"),
                Suite::Long => format!("in the long suite (`{journey}`)"),
                Suite::Release | Suite::Bench => format!("before a release (`{journey}`)"),
            });
            let basis = match row.basis {
                Basis::Real => None,
                Basis::StandIn => Some("**against a stand-in**".to_owned()),
                Basis::Never => Some("**never**".to_owned()),
            };
            let tested = basis
                .into_iter()
                .chain(place)
                .collect::<Vec<_>>()
                .join(", ");
            let _ = writeln!(page, "| {} | {tested} | {} |", row.name, row.limits);
        }
    }
    page
}
