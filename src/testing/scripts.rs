//! Scripts that stand in for programs.

use std::ffi::OsStr;

/// Creates executable scripts for a test. A child process writes them: another test's child could inherit this
/// process's open descriptor, and running the script would then fail with `Text file busy`.
pub fn write_scripts(programs: &[(impl AsRef<std::path::Path>, impl AsRef<OsStr>)]) {
    use std::os::unix::fs::PermissionsExt as _;

    const WRITE: &str = r#"while [ $# != 0 ]; do printf %s "$2" >"$1" || exit; shift 2; done"#;
    let mut write = std::process::Command::new("sh");
    write.args(["-c", WRITE, "sh"]);
    for (path, text) in programs {
        write.arg(path.as_ref()).arg(text);
    }
    assert!(write.status().unwrap().success());
    for (path, _) in programs {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
}
