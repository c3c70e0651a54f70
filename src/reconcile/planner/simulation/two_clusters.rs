//! Somebody has begun another cluster on one of the nodes, and the lab does not know its own. Among all damages the two are drawn together too
//! seldom.

use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::damage::Damage;
use super::once::goes_on;
use super::{running, sized, sizes};
use crate::reconcile::ReconcileError;

const KUBECONFIGS: &[Damage] = &[
    Damage::LoseKubeconfig,
    Damage::SpoilKubeconfig,
    Damage::SwapKubeconfig,
];

/// What takes a witness away.
const BESIDES: &[Damage] = &[
    Damage::Cut,
    Damage::CutAll,
    Damage::EndBalancer,
    Damage::LoseDisk,
    Damage::Mute,
    Damage::Refound,
    Damage::RemoveAdminConf,
    Damage::RemoveManifests,
    Damage::Reset,
];

proptest! {
    /// What must not happen the model asserts of every action.
    #[test]
    fn nothing_of_the_lab_s_own_goes(
        size in sizes(),
        refounded in any::<Index>(),
        kubeconfig in select(KUBECONFIGS),
        besides in prop::collection::vec((select(BESIDES), any::<Index>()), 0..4),
        one_stays in any::<bool>(),
    ) {
        let mut model = running(&sized(size));
        let nodes: Vec<_> = model.plan.control_plane().collect();
        model.harm(Damage::Refound, refounded.get(&nodes).name.as_str());
        model.damage(kubeconfig, refounded);
        for (damage, node) in besides {
            model.damage(damage, node);
        }
        if one_stays {
            let wanted = sized((size.0, 1, size.2, size.3));
            model.recorded = Some(std::mem::replace(&mut model.plan, wanted));
        }
        let told = goes_on(&model);
        let endless = matches!(told, Err(ReconcileError::NotConverging { .. }));
        prop_assert!(!endless, "{told:?}\n{}", model.trace());
    }
}
