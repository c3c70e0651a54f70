//! Another cluster was initialised on a node, and the lab has no usable kubeconfig. The general test draws that
//! combination too rarely.

use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::damage::Damage;
use super::once::resume;
use super::{running, sized, sizes};
use crate::ReconcileError;

const KUBECONFIGS: &[Damage] = &[
    Damage::LoseKubeconfig,
    Damage::CorruptKubeconfig,
    Damage::SwapKubeconfig,
];

/// Further damage, which removes evidence of the right cluster.
const MORE_DAMAGE: &[Damage] = &[
    Damage::Cut,
    Damage::CutAll,
    Damage::StopBalancer,
    Damage::LoseDisk,
    Damage::Mute,
    Damage::Refound,
    Damage::RemoveAdminConf,
    Damage::RemoveManifests,
    Damage::Reset,
];

proptest! {
    /// The model asserts the invariants after every action.
    #[test]
    fn the_labs_own_cluster_loses_nothing(
        size in sizes(),
        refounded in any::<Index>(),
        kubeconfig in select(KUBECONFIGS),
        besides in prop::collection::vec((select(MORE_DAMAGE), any::<Index>()), 0..4),
        one_stays in any::<bool>(),
    ) {
        let mut model = running(&sized(size));
        let nodes: Vec<_> = model.plan.control_plane().collect();
        model.damage_node(Damage::Refound, refounded.get(&nodes).name.as_str());
        model.damage(kubeconfig, refounded);
        for (damage, node) in besides {
            model.damage(damage, node);
        }
        if one_stays {
            let wanted = sized((size.0, 1, size.2, size.3));
            model.replan(wanted);
        }
        let result = resume(&model);
        let endless = matches!(result, Err(ReconcileError::NotConverging { .. }));
        prop_assert!(!endless, "{result:?}\n{}", model.trace());
    }
}
