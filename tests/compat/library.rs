//! A program that uses the library as `lib.rs` describes it, written against the released API. Do not adapt it to later changes.

use std::error::Error;
use std::sync::Arc;

use camino::Utf8Path;
use regent::cluster_file::ClusterFile;
use regent::event::Events;
use regent::lab::{Lab, LabPaths, Record};
use regent::plan::Plan;
use regent::recipe::{self, Accepted, Action, Patience, World};
use regent::site::Site;
use regent::spec::{ClusterSpec, Driver, DriverDecision, Machine};
use regent::verify::{self, Evidence, Ruling, Scenario, Target, Verdict};
use regent::{derive, image, ops};

use crate::{Scratch, fixture};

/// Steps 1 and 2.
fn read(file: &Utf8Path) -> Result<Plan, Box<dyn Error>> {
    let decision = DriverDecision {
        driver: Driver::Lxc,
        reason: "containers run everywhere".to_owned(),
    };
    Ok(ClusterFile::read(file, &Machine::default(), |_| Ok(decision))?.plan)
}

/// Steps 3 to 6.
#[expect(
    dead_code,
    reason = "it needs root and a store, so it is only compiled; vmtests makes the same calls"
)]
fn up_and_verify(
    plan: Plan,
    state: &Utf8Path,
    store: &Utf8Path,
    out: &Utf8Path,
) -> Result<Verdict, Box<dyn Error>> {
    let events = Events::none();
    let image: image::NodeImage = image::realise(store, plan.kubernetes, plan.driver, &events)?;
    let paths = LabPaths::new(state, &plan.cluster);
    let lab: Lab = ops::enter(&paths, store, &plan, &image, &events)?;
    let record: Record = lab.record();
    let runtime = lab.runtime()?;
    lab.enter_network()?;
    runtime.block_on(async {
        let site = Site::open(plan, Arc::new(lab), image.parts.clone(), events).await?;
        let patience = Patience::to_act(site.plan.driver);
        let world: World = recipe::observe(&site, None, patience).await?;
        let _: Vec<Action> = recipe::next(&site.plan, record.plan.as_ref(), &world).actions;
        let _: recipe::Outcome = recipe::up(&site, &image, &Accepted::default()).await?;
        let scenario = Scenario::power_cut(Target::EtcdLeader);
        Ok(verify::run(&site, &scenario, None, out).await?)
    })
}

#[test]
fn a_program_goes_from_a_file_to_actions_and_from_evidence_to_a_verdict() {
    let plan = read(&fixture("init.yaml")).unwrap();
    let names: Vec<_> = plan.nodes.iter().map(|node| node.name.as_str()).collect();
    assert_eq!(names, ["lb1", "m1", "m2", "m3", "w1", "w2"]);

    let mut spec = ClusterSpec::new("demo".parse().unwrap());
    spec.workers.count = 1;
    let plan = derive::plan(&spec, Driver::Lxc, derive::Beside::default());
    assert_eq!(plan.nodes.len(), 5);

    let next = recipe::next(&plan, None, &World::default());
    assert!(next.refusals.is_empty());
    assert!(next.actions.contains(&Action::Start("m1".parse().unwrap())));

    let evidence = Evidence::read(&Scratch::new().evidence("")).unwrap();
    assert_eq!(verify::judge(&evidence).verdict, Ruling::Pass);
}
