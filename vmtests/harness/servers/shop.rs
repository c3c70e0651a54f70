//! The application of an existing cluster, `rack/shop.yaml`, and its clients.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use super::Servers;
use crate::harness::check::{Result, eventually, expect};
use crate::harness::process::succeeds;
use crate::harness::rack::FILES;

/// The page in the shop's volume.
const PAGE: &str = "open\n";

impl Servers {
    /// Deploys the shop with the first server's own `kubectl`, and waits until it answers.
    pub fn deploy_the_shop(&self) -> Result {
        let volume = self.rack.directory().join("nas/shop");
        fs::create_dir_all(&volume)?;
        fs::write(volume.join("index.html"), PAGE)?;
        let manifest = format!("{FILES}/shop.yaml").into();
        self.rack.put(&self.all[0], "/root", &[manifest])?;
        let kubectl = "kubectl --kubeconfig /etc/kubernetes/admin.conf";
        self.on(1, &format!("{kubectl} apply --filename /root/shop.yaml"))?;
        let rollout = format!("{kubectl} rollout status deployment/app --timeout 180s");
        self.on(1, &rollout)?;
        self.shop_answers_at(1)
    }

    /// Waits until this server's NodePort serves the page from the shop's volume.
    pub fn shop_answers_at(&self, server: usize) -> Result {
        eventually(|| {
            let page = succeeds(self.curl(server, ""))?;
            expect(page == PAGE, format!("the shop's page, not {page:?}"))
        })
    }

    /// Runs `work` while a client asks this server's NodePort ten times a second, on a new connection each time. Fails
    /// if one request fails.
    pub fn while_shopping<T>(&self, server: usize, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let log = self.home.join("shop.log");
        let mut curl = self.curl(server, "?[1-100000]");
        curl.args(["--rate", "10/s", "--write-out", "%{stderr}%{http_code}\n"]);
        curl.stdout(Stdio::null()).stderr(File::create(&log)?);
        let mut curl = curl.spawn()?;
        let done = work();
        let asked_throughout = matches!(curl.try_wait(), Ok(None));
        curl.kill()?;
        curl.wait()?;
        let (done, log) = (done?, fs::read_to_string(log)?);
        // The last line may be incomplete.
        let lines = log.split_inclusive('\n').filter(|it| it.ends_with('\n'));
        let (good, bad): (Vec<_>, Vec<_>) = lines.partition(|line| *line == "200\n");
        expect(
            asked_throughout && bad.is_empty() && !good.is_empty(),
            format!(
                "no request to the shop fails; {} passed, {bad:?}",
                good.len()
            ),
        )?;
        Ok(done)
    }

    fn curl(&self, server: usize, query: &str) -> Command {
        let mut curl = self.rack.from("switch", "curl");
        curl.args(["--silent", "--show-error", "--noproxy", "*"]);
        curl.args(["--max-time", "5", "--header", "Connection: close"]);
        let address = self.server(server).address();
        curl.arg(format!("http://{address}:30080/{query}"));
        curl
    }
}
