//! The library's interface to the inner crates. An item is public only if it is listed here.
//!
//! The lists are explicit, because those crates also make public whatever their neighbours need.

/// The types of `cluster.yaml`, their defaults and their validation.
pub mod config {
    pub use regent_model::config::{
        AddonsSpec, AddressRange, ApiVersion, Architecture, BackupSpec, BalancerNodes, BinaryCache,
        Budgets, CertificateMode, CheckOrigin, CheckSpec, ClusterSpec, Connect, Consent,
        ControlPlaneSpec, Destination, Diagnostic, Diagnostics, DownloadMirror, DownloadsSpec,
        Driver, DriverChoice, DriverDecision, EncryptionSpec, Endpoint, EndpointName, EtcdEndpoint,
        EtcdSpec, ExternalEtcdSpec, ExtraArgs, ExtraVolumes, FailureShare, HostPathType, HostPort,
        HttpUrl, HypervisorSpec, ImageCacheMode, Install, Ipv6Range, Jump, KubeProxyMode,
        KubeadmSpec, KubeconfigSpec, KubernetesVersion, LedgerSpec, Limit, LoadBalancerSpec,
        Loaded, MAX_BYTES, Machine, MachineAddress, MachineSpec, Memory, MountSpec, NetworkSpec,
        NodeFileSpec, NodeGroup, NodeLabels, Overrides, PackageSource, Period, PodFailover,
        PodNetwork, PortMapping, PortTarget, RELOAD_FLAG, Recipient, Registries, RegistryMirror,
        RegistrySpec, RegistryTls, RemoteUri, SECRETS_FLAG, SecretsCipher, ServiceBudgets,
        Severity, Source, SourceSettings, SshSpec, TEMPLATE, Taint, Tuning, UpgradeSpec,
        UpgradeStrategy, ValueError, VerifySpec, Versions, VolumeSpec, WorkerSpec, json_schema,
        load, load_with, reference_markdown, text,
    };

    /// The address layout of nodes, and well-known ports and paths.
    pub mod layout {
        pub use regent_model::config::layout::{
            API_PORT, DNS_DOMAIN, FIRST_CONTROL_PLANE_HOST, FIRST_CONTROL_PLANE_SUBNET,
            FIRST_ETCD_HOST, FIRST_LOAD_BALANCER_HOST, FIRST_WORKER_HOST, FIRST_WORKER_SUBNET,
            GATEWAY_HOST, VIRTUAL_IP_HOST,
        };
    }

    /// Reads and writes YAML.
    pub mod yaml {
        pub use regent_model::config::yaml::{
            Document, Error, Node, NotYaml, SyntaxError, Value, documents, from_str, join, parse,
            sections, to_string,
        };
    }
}

/// The plan: the names, addresses, identifiers and files that follow from `cluster.yaml`, and the differences between plans.
pub mod plan {
    pub use regent_model::plan::{
        AccessPlan, AddonsPlan, BackupPlan, CONTROL_PLANE, Change, CustomSettings, ENCRYPTION,
        ENDPOINT, EtcdClient, ExistingEtcd, ImageArchive, ImageCachePlan, KUBERNETES, Layout,
        MacAddress, Mount, NetworkPlan, NodePlan, NodeRole, PATCHES, Plan, PlannedFile, Reach,
        Read, Uuid, difference, is_kubeadms, is_plain, is_written, summary,
    };

    /// Derives the plan from `cluster.yaml`: names, addresses, identifiers and the text of every file.
    pub mod derive {
        pub use regent_model::plan::derive::{NoTwin, ReferencedFiles, plan, twin, twin_name};
    }

    /// Pure writers of every generated file.
    pub mod render {
        pub use regent_model::plan::render::{FilesError, files};

        /// Backups: the script that makes one on a control-plane node, and the timer that runs it.
        pub mod backup {
            pub use regent_model::plan::render::backup::{
                ABOUT, ETCD, FILES, FILES_OF_KUBEADM, ID, RECORD, REGISTRIES, SNAPSHOT, SUMS,
                TIMER, pack, script, service, timer,
            };
        }

        /// The pod network of one node.
        pub mod cni {
            pub use regent_model::plan::render::cni::conflist;
        }

        /// The load balancer's configuration.
        pub mod haproxy {
            pub use regent_model::plan::render::haproxy::{ADMIN_SOCKET, CLUSTER_CA, config};
        }

        /// keepalived's configuration: VRRP decides which load balancer holds the virtual IP.
        pub mod keepalived {
            pub use regent_model::plan::render::keepalived::{INTERFACE, config};
        }

        /// kubeadm's configuration files (`kubeadm.k8s.io/v1beta4`).
        pub mod kubeadm {
            pub use regent_model::plan::render::kubeadm::{
                ASIDE, CertificateKey, DISCOVERY, InitSecrets, JoinSecrets, SECRETS_KEY,
                SecretsKey, Token, TokenError, aside, configuration, discovery, encryption,
                encryption_anew, encryption_keys, etcd_member, init, join, restored, sans,
                upgrade_arguments,
            };
        }

        /// The standalone kubelet of an external etcd node.
        pub mod kubelet {
            pub use regent_model::plan::render::kubelet::{FILES, config, environment, runtime};
        }

        /// Writes libvirt's XML for networks, domains, storage pools and volumes, and reads regent's tags from it.
        pub mod libvirt {
            pub use regent_model::plan::render::libvirt::{
                Accelerator, CONSOLE, CREDENTIALS, DATA_DIRECTORIES, DISK, DISK_TARGET, Link,
                Machine, MachineFiles, Owner, TAG, accelerator, interfaces, lxc_domain, network,
                network_tag, qemu_domain, qemu_link, qemu_owner, tag, trial_domain,
            };

            /// The storage pool for virtual machines on a remote host.
            pub mod volume {
                pub use regent_model::plan::render::libvirt::volume::{
                    DIRECTORY, POOL, POOL_UUID, is_of_cluster, of_domain, overlay_volume, path,
                    pool, pool_uuid, raw_volume,
                };
            }
        }

        /// A node's host names, address and routes.
        pub mod network {
            pub use regent_model::plan::render::network::{
                ENDPOINT_SYSCTL, ROUTES, hosts, interface, resolver, routes,
            };
        }
    }
}

/// The store: downloads and build outputs, each named by the hash of its inputs.
pub mod store {
    pub use regent_store::{
        Build, BuildError, Builder, BundleError, Checked, Collected, Derivation, Download,
        DownloadError, Encoding, FetchError, FileError, Finding, ImageCacheError, Lane, Mirrors,
        Registration, Sandboxed, Sha256, Sha256Error, Sha256Writer, Store, StoreError, StorePath,
        StorePathError, Tool, Tree, is_offered, normalise,
    };

    /// Node images: turns the recipes under `images/` into derivations, and builds them.
    pub mod image {
        pub use regent_store::image::{
            DATABASES, ImageError, Lock, LockError, LockedGo, LockedPackage, MachineImage,
            MachineParts, NewVersionError, NodeImage, Parts, Problem, Purpose, ResolveError,
            add_version, link_tree, names, parts, realise, realise_addons, realise_client_go_probe,
            realise_kernel, references, resolve, retain,
        };
    }

    /// A blocking client for OCI registries.
    #[doc(hidden)]
    pub mod oci {
        pub use regent_store::oci::{
            Client, Credentials, Descriptor, Digest, Endpoint, INDEX, Image, MANIFEST, Manifest,
            OciError, Platform, Progress, Reference, credentials, endpoints,
        };
    }
}

/// The clients of a cluster: one for the Kubernetes API, one for etcd.
pub mod clients {
    /// regent's only etcd client.
    pub mod etcd {
        pub use regent_clients::etcd::{
            Client, Consistency, EtcdError, Identity, KeyValue, Member, MemberList, MemberStatus,
            PEER_PORT, PORT, below, client_address, peer_url,
        };
    }

    /// The Kubernetes client for orchestration, and the only user of `kube`.
    pub mod kubernetes {
        pub use regent_clients::kubernetes::{
            Access, Fate, Founded, HostedPod, KubeadmSettings, Kubernetes, KubernetesError,
            LabelsAndTaints, Lease, Leaving, Named, NodeStatus, PodStatus, RemovedApi, Rollout,
            addressed, authority, brings_network, certificate_ended, examine,
            retry_within as patiently, server, trusted, whole,
        };
    }
}

/// Where nodes run and how regent reaches them: labs, providers, SSH, faults, and checks of hosts and servers.
pub mod infra {
    /// The faults that `regent node`, `regent verify` and matrices inject into nodes.
    pub mod fault {
        pub use regent_infra::fault::{
            Component, Fault, FaultError, Impairment, Reach, inject, missing, revert, reverted,
            seen, set_clock, strength, strength_within,
        };
    }

    /// Checks that this host can run a lab.
    pub mod host_checks {
        pub use regent_infra::host_checks::{
            Finding, Guests, State, TRIAL, accelerator, emulation_doubt, examine, for_labs,
            for_machines, guests, overlay, set_umask, try_guest,
        };
    }

    /// A lab is one cluster's presence on this host: its state directory, its secrets and, in private mode, its namespaces and libvirt daemon.
    pub mod lab {
        pub use regent_infra::lab::{
            AccessError, AccessStatus, ActiveFault, ContextStatus, Lab, LabError, LabPaths, Lent,
            LockFile, NodeKeys, Operation, PortStatus, Record, RemoteError, Secrets, Snapshot,
        };

        /// Detects what a lab leaves behind on a host, by comparing snapshots from before and after.
        pub mod residue {
            pub use regent_infra::lab::residue::Snapshot;
        }
    }

    /// Commands and files on a node, over SSH.
    pub mod node {
        pub use regent_infra::node::{
            Command, CommandError, CommandFailure, KeyPair, Node, NodeError, NodeFile, Output,
            sending,
        };
    }

    /// Providers run nodes: in libvirt or on existing servers.
    pub mod provider {
        pub use regent_infra::provider::{
            Answer, Boot, DomainChange, DomainState, Fault, Installation, NodeMedia, Provider,
            ProviderError, SLOW_DISK, Strength, connect, examine_host,
        };
    }

    /// Checks that servers can become Kubernetes nodes, whether regent or another tool sets them up.
    pub mod server_checks {
        pub use regent_infra::server_checks::{
            DescribeError, Interface, LookError, Machine, Peer, Seen, answers, describe, examine,
            fix, is_taken, lets_in, look, look_at_nodes, obstacles,
        };
    }

    /// `Site`: a plan together with its running lab, provider and nodes.
    pub mod site {
        pub use regent_infra::site::{Overrides, Site, SiteError, SkippableCheck};
    }
}

/// Brings a cluster to its plan.
pub mod reconcile {
    pub use regent_reconcile::{
        ADMINISTRATORS, Action, Api, ApiObservation, Authorities, Backup, BackupError, Backups,
        Check, Defragmented, Endpoint, Etcd, Expiry, Inside, InstalledAddon, Kubeadm, Kubeconfig,
        Link, Next, NodeObservation, NodeStatus, ObserveTimeouts, ObservedState, OpenedBackup,
        Outcome, Preview, ReconcileError, ReconcileProgress, Refusal, Restored, Rotated, Signed,
        Stage, Status, Survivor, UpOptions, adopt, back_up, busiest_server, check_reachable,
        check_whole, defragment, endpoint_holders, examine_disks, give_image, health, kubeconfig,
        member, next, observe, part_secrets, preview, preview_restore, replace, restore,
        rotate_authorities, rotate_secrets_key, rotate_service_account_key, servers_up, status,
        steps, unreachable, up,
    };
}

/// Inspects an existing kubeadm cluster over SSH, and describes it as a `cluster.yaml`.
pub mod adopt {
    pub use regent_adopt::{
        AdoptError, Cluster, Description, Inventory, InventoryError, find, look,
    };
}

/// Faults under load: probes, the write ledger, the linearizability check, budgets and reports.
pub mod verify {
    pub use regent_verify::{
        Answers, ApiError, Balancing, Baseline, BaselineError, Beside, Budget, BudgetCheck, Cell,
        CheckFigures, CheckLedger, CheckReport, ClientGoFigure, ClientGoReport, Clock, Comparison,
        ContainerRestarts, DEFAULT_MATRIX, Degraded, Delivery, Dependency, Difference,
        EndpointError, EtcdError, Evidence, EvidenceError, Fate, Fault, FaultRecord, Figure,
        Figures, Grade, HealingReport, History, How, Interruption, Kept, KubeconfigError, Latency,
        Lateness, LeaseImpact, Ledger, LeftError, Load, Matrix, MatrixError, Moment, ObjectCounts,
        ObjectTarget, Observation, Occurrence, Operation, OperationRecord, Outage, Outcome,
        Percentile, Period, Phase, Phases, PodMove, PodState, Probe, ProbeReport, Probed,
        ProbesError, Proof, Question, ReasonKind, Recovery, RegistersReport, Regression, Ruling,
        RunRecord, SETTLING, SLOW, Sample, Scenario, Seen, Series, ServerState, ServiceImpact,
        Shard, Stored, StuckCause, StuckVolume, Subject, TWINS_MATRIX, Target, Tester, TwoMembers,
        UnknownOutcome, Verdict, VerifyError, WatchReport, Watched, Window, Workload,
        WorkloadBudgetCheck, WorkloadBudgets, WorkloadImpact, Worse, Write, answers,
        await_preconditions, calibration_ms, checked_hold, compare, compare_matrices, compared,
        degraded, during, evaluate, fate, goes_on, headline, is_bearable, judge, lasting_rate_hz,
        latency, lateness, ledger, longest_gap, longest_hang, longest_pause, outage, probe,
        recovery, registers, reopen, run, run_name, series, serve, summary, watch, watch_samples,
        went_through,
    };

    /// The checks of `regent doctor --cluster`: would any kubeadm cluster survive the loss of a node, judging by its API?
    pub mod availability {
        pub use regent_verify::availability::{Seen, examine, look};
    }
}

/// Progress events.
pub mod event {
    pub use regent_model::event::{Event, Events, chain, mebibytes, plain};
}

/// Reads and writes regent's state files.
pub mod file {
    pub use regent_model::file::ReadError;
}

/// Validated names that are safe in libvirt, shells, file systems and XML.
pub mod name {
    pub use regent_model::name::{ClusterName, LabId, NameError, NodeName, SnapshotName};
}

/// Finds host programs, and parses Go's version.
pub mod program {
    pub use regent_model::program::{complete_path, declare_regent};
}

/// Reads and writes XML with quick-xml's serde support and fixed options.
pub mod xml {
    pub use regent_model::xml::{XmlError, from_str, to_string};
}
