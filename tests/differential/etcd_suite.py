"""Builds etcd's own end-to-end tests from Debian's packages, and runs them against ``raftkv-etcd``.

    python -m tests.differential.etcd_suite [--only REGEX] [--jobs N] [--directory DIR]

The first run downloads Go and etcd's source from the unstable suite of this system's Debian mirror, and
unpacks them into DIR (1 GB). Nothing is installed. The tests use fixed ports, so each runs in a network
namespace of its own, which has only a loopback. Their output is kept in DIR/logs.

The exit status is 1 if a result differs from ``etcd_suite.toml``.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tomllib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

EXPECTED = tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8"))
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
DIRECTORY = CACHE / "raftkv" / f"etcd-suite-{EXPECTED['version']}"
KEYRING = Path("/usr/share/keyrings/debian-archive-keyring.gpg")
PACKAGES = (
    "etcd-client",
    "etcd-server",
    "golang-etcd-server-dev",
    "golang-github-stretchr-testify-dev",
    "golang-go",
)
TEST_SECONDS = 150

ISOLATED = (
    *("unshare", "--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"),
    *("sh", "-ec", 'ip link set lo up; "$@"; exit', "sh"),
)
"""Prefix of a command whose ports are its own, and whose processes all end with it."""


class SuiteError(Exception):
    """The suite cannot be built or run here."""


def missing_requirement():
    """Return what this system lacks to build and run the suite, or the empty string."""
    for program in ("apt-get", "curl", "ip", "unshare"):
        if shutil.which(program) is None:
            return f"the program {program}"
    if not KEYRING.exists():
        return "Debian's archive keyring"
    if subprocess.run([*ISOLATED, "true"], capture_output=True, check=False).returncode:
        return "permission to create user namespaces"
    return ""


def expected_result(test):
    for result in ("failed", "skipped"):
        if any(test in group["tests"] for group in EXPECTED[result]):
            return result
    return "passed"


def output_of(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    if done.returncode:
        raise SuiteError(f"{' '.join(map(str, command))} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def debian_mirror():
    """Return the URL of the main archive in this system's apt sources."""
    listed = output_of("apt-get", "indextargets", "--no-release-info", "--format", "$(RELEASE) $(REPO_URI)")
    for line in listed.splitlines():
        release, _, url = line.partition(" ")
        if release.isalpha():  # unlike bookworm-security, which has its own archive
            return url
    raise SuiteError("apt's sources name no Debian mirror")


class Suite:
    """etcd's tests, with everything that they need below ``directory``."""

    def __init__(self, directory=DIRECTORY):
        self.logs = directory / "logs"
        self._root = directory / "root"
        self._binary = directory / "e2e.test"
        self._go_path = self._root / "usr/share/gocode"
        self._source = self._go_path / "src/go.etcd.io/etcd/tests/e2e"

    def build(self):
        """Compile the tests, unless an earlier run has. Raises SuiteError."""
        self.logs.mkdir(parents=True, exist_ok=True)
        if not self._binary.exists():
            with TemporaryDirectory(dir=self.logs.parent) as scratch:
                self._unpack_packages(Path(scratch))
                self._compile(Path(scratch))

    def _unpack_packages(self, scratch):
        for name in ("lists", "archives"):
            (scratch / name / "partial").mkdir(parents=True)
        (scratch / "status").touch()  # with nothing installed, apt downloads every dependency
        (scratch / "sources.list").write_text(f"deb [signed-by={KEYRING}] {debian_mirror()} sid main\n")
        apt = [
            "apt-get",
            "--yes",
            f"--option=Dir::Cache={scratch}",
            f"--option=Dir::Etc::SourceList={scratch}/sources.list",
            "--option=Dir::Etc::SourceParts=-",
            f"--option=Dir::State::Lists={scratch}/lists",
            f"--option=Dir::State::status={scratch}/status",
        ]
        output_of(*apt, "update")
        output_of(*apt, "install", "--download-only", "--no-install-recommends", *PACKAGES)
        for package in (scratch / "archives").iterdir():
            if package.name.startswith(("golang-", "etcd-")):
                output_of("dpkg-deb", "--extract", package, self._root)

    def _compile(self, scratch):
        # Debian disables the tests that use curl, because they fail with the curl of its unstable suite.
        for path in self._source.glob("*_test.go"):
            lines = path.read_bytes().splitlines(keepends=True)
            path.write_bytes(b"".join(line for line in lines if b"Debian-disabled: Curl" not in line))
        go_root = (self._root / "usr/lib/go").resolve()
        offline = {"GO111MODULE": "off", "GOPROXY": "off", "GOTOOLCHAIN": "local", "CGO_ENABLED": "0"}
        places = {"GOROOT": go_root, "GOPATH": self._go_path, "GOCACHE": scratch / "go"}
        command = [go_root / "bin/go", "test", "-c", "-o", scratch / "built", "-vet=off"]
        command.append("-gcflags=all=-N -l")  # compiles faster without optimization
        output_of(*command, cwd=self._source, env={**os.environ, **offline, **places})
        (scratch / "built").rename(self._binary)

    def tests(self):
        """Return the tests that count. Raises SuiteError if they are not those of ``etcd_suite.toml``."""
        listed = output_of(self._binary, "-test.list", "^Test", cwd=self._source).split()
        tests = [test for test in listed if not re.search(EXPECTED["left_out"], test)]
        version = output_of(self._root / "usr/bin/etcd", "--version").split()[2]
        if (version, len(tests)) != (EXPECTED["version"], EXPECTED["tests"]):
            raise SuiteError(
                f"Debian now has etcd {version}, with {len(tests)} tests: update etcd_suite.toml"
            )
        return tests

    def run(self, test):
        """Run one test, and return "passed", "failed" or "skipped"."""
        log = self.logs / f"{test}.log"
        with TemporaryDirectory(ignore_cleanup_errors=True) as home, log.open("wb") as output:
            Path(home, "etcd").symlink_to(Path(sys.executable).with_name("raftkv-etcd"))
            for tool in ("etcdctl", "etcdutl"):
                Path(home, tool).symlink_to(self._root / "usr/bin" / tool)
            flags = ["-bin-dir", home, "-test.run", f"^{test}$", "-test.timeout", f"{TEST_SECONDS}s"]
            done = subprocess.run(
                [*ISOLATED, self._binary, "-test.v", *flags],
                cwd=self._source,  # the certificates are found from there
                env={"PATH": os.environ["PATH"], "HOME": home, "TMPDIR": home, "EXPECT_DEBUG": "true"},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                check=False,
            )
        if done.returncode:
            return "failed"
        return "passed" if f"--- PASS: {test} (".encode() in log.read_bytes() else "skipped"

    def surprises(self, only="", jobs=2):
        """Run the tests that match ``only``, print each result, and return those that are not expected."""
        tests = [test for test in self.tests() if re.search(only, test)]
        if not tests:
            raise SuiteError(f"no test matches {only}")
        counts, surprises = Counter(), []
        with ThreadPoolExecutor(jobs) as pool:
            for test, result in zip(tests, pool.map(self.run, tests), strict=True):
                print(result, test, flush=True)
                counts[result] += 1
                if result != expected_result(test):
                    surprises.append(f"{test} {result} unexpectedly: see {self.logs / test}.log")
        print(", ".join(f"{count} {result}" for result, count in counts.most_common()))
        return surprises


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--only", default="", metavar="REGEX", help="run only the tests with such a name")
    parser.add_argument("--jobs", type=int, default=2, metavar="N", help="tests at a time (default: 2)")
    parser.add_argument(
        "--directory", type=Path, default=DIRECTORY, metavar="DIR", help="default: %(default)s"
    )
    options = parser.parse_args()
    if missing := missing_requirement():
        return f"etcd's tests need {missing}"
    suite = Suite(options.directory.absolute())
    try:
        suite.build()
        return "\n".join(suite.surprises(options.only, options.jobs)) or 0
    except SuiteError as error:
        return str(error)


if __name__ == "__main__":
    sys.exit(main())
