//! The types of `cluster.yaml`, their defaults and their validation.
//!
//! [`load`] turns the file's text into a [`ClusterSpec`], or into [`Diagnostics`] that list every error with its
//! position, a snippet and a hint.

mod absent_keys;
mod access;
mod addons;
mod backup;
mod bucket;
mod budgets;
mod capacity;
mod checks;
mod choice;
mod diagnostic;
pub(crate) mod disk;
mod dual_stack;
mod existing_machines;
mod external_etcd;
mod flags;
mod image_cache;
mod install;
mod kubeadm;
mod kubeadm_choices;
mod kubeadm_layout;
mod kubelet;
mod labels;
pub mod layout;
mod lists;
mod load;
mod machine;
mod mounts;
mod node_files;
mod node_labels;
mod quantity;
mod ranges;
mod reader;
mod registries;
mod remote;
mod rule;
mod rules;
mod schema;
mod section;
mod service_budgets;
pub(crate) mod slowdown;
mod source;
mod ssh;
mod suggest;
mod types;
mod units;
#[cfg(test)]
mod value_tests;
mod version;
mod volumes;
pub mod yaml;

pub use absent_keys::Existing;
pub use access::{KubeconfigSpec, PortMapping, PortTarget};
pub use addons::{AddonsSpec, AddressRange};
pub use backup::{Period, Recipient};
pub use bucket::Bucket;
pub use budgets::{Budgets, FailureShare};
pub use checks::{CheckOrigin, CheckSpec, HostPort, HttpUrl, LedgerSpec};
pub use checks::{MAX_CHECK_NAME, load_checks, without_credentials};
pub use choice::{
    ApiVersion, Architecture, BalancerNodes, CertificateMode, Connect, Consent, Driver,
    DriverChoice, DriverDecision, Endpoint, ImageCacheMode, Install, PackageSource, PodFailover,
    PodNetwork, RegistryTls, SecretsCipher, Source, Tuning, UpgradeStrategy,
};
pub use diagnostic::{Diagnostic, Diagnostics, Severity, ValueError};
pub use dual_stack::Ipv6Range;
pub(crate) use dual_stack::both_families;
pub use existing_machines::{EndpointName, MachineAddress, MachineSpec};
pub use external_etcd::EtcdEndpoint;
pub use flags::{BIND_ADDRESS_ALIAS, ExtraArgs, RELOAD_FLAG, SECRETS_FLAG};
pub use flags::{can_set_flag, canonical_flag, is_settled, parse_flag};
pub use kubeadm::KubeadmSpec;
pub use kubeadm_choices::{HostPathType, KubeProxyMode, NodeGroup};
pub use labels::{check_syntax as check_label, kubelet_may_set, parse_label};
pub use lists::Taint;
pub use load::{Loaded, MAX_BYTES, Overrides, load, load_with, text};
pub use machine::Machine;
pub use mounts::MountSpec;
pub use node_files::NodeFileSpec;
pub use node_files::read_node_file;
pub use node_labels::NodeLabels;
pub use quantity::long_duration;
pub use registries::{BinaryCache, Registries, RegistryMirror, RegistrySpec};
pub use registries::{check_repository, parse_host as parse_registry_host};
pub use remote::RemoteUri;
pub use rule::boolean;
pub use schema::{TEMPLATE, json_schema, reference_markdown};
pub use service_budgets::ServiceBudgets;
pub use source::{DownloadMirror, DownloadsSpec, SourceSettings};
pub use ssh::{Destination, Jump, SshSpec};
pub use types::MAX_WORKERS;
pub use types::{
    BackupSpec, ClusterSpec, ControlPlaneSpec, EncryptionSpec, EtcdSpec, ExternalEtcdSpec,
    HypervisorSpec, LoadBalancerSpec, NetworkSpec, UpgradeSpec, VerifySpec, WorkerSpec,
};
pub use units::{Limit, Memory};
pub use version::{KubernetesVersion, Versions};
pub use volumes::{ExtraVolumes, VolumeSpec};
