//! Runs the real `up`, with its observations, actions and clients, on fake nodes. No lab is needed, and a cluster takes
//! seconds. kubeadm, systemd, etcd and the API are replaced by stand-ins.

mod bench;
mod crowd;
mod kubelets;
mod login;
mod objects;
mod power;
mod provider;
mod servers;
mod tests;
mod truth;
