//! Creates and removes the lab's libvirt network.

use regent_model::name::LabId;
use regent_model::plan::render::libvirt as render;
use virt::error::ErrorNumber;
use virt::network::Network;

use super::connection::{Libvirt, absent, refused};
use super::{ProviderError, Result};

impl Libvirt {
    /// Defines and starts the lab's network. Idempotent.
    pub(super) fn ensure_network(&self, lab: &LabId, name: &str, document: &str) -> Result<()> {
        let network = match self.network(name)? {
            Some(network) if !is_of_lab(&network, lab, name)? => {
                return Err(ProviderError::ForeignNetwork(name.to_owned()));
            }
            Some(network) => network,
            None => self
                .connect
                .define_network_xml(document)
                .map_err(refused("defining the network", name))?,
        };
        if !is_active(&network, name)? {
            network
                .create()
                .map_err(refused("starting the network", name))?;
        }
        Ok(())
    }

    /// Stops and undefines the lab's network if it exists. Returns false if the name belongs to an unrelated network.
    pub(super) fn remove_network(&self, lab: &LabId, name: &str) -> Result<bool> {
        let Some(network) = self.network(name)? else {
            return Ok(true);
        };
        if !is_of_lab(&network, lab, name)? {
            return Ok(false);
        }
        if is_active(&network, name)? {
            network
                .destroy()
                .map_err(refused("stopping the network", name))?;
        }
        network
            .undefine()
            .map_err(refused("undefining the network", name))?;
        Ok(true)
    }

    fn network(&self, name: &str) -> Result<Option<Network>> {
        absent(
            self.connect.lookup_network_by_name(name),
            ErrorNumber::NoNetwork,
        )
        .map_err(refused("looking for the network", name))
    }
}

/// Whether a network has the lab's tag.
fn is_of_lab(network: &Network, lab: &LabId, name: &str) -> Result<bool> {
    let document = network
        .xml_desc(0)
        .map_err(refused("reading the network", name))?;
    Ok(render::network_tag(&document).as_ref() == Some(lab))
}

fn is_active(network: &Network, name: &str) -> Result<bool> {
    let failed = refused("reading the state of the network", name);
    network.is_active().map_err(failed)
}
