"""The Debian base image of all other images: pulled, or built with debootstrap."""

from kube_flask.base import docker, versions
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.offline.sources import Source

# The paths that debian:*-slim omits. The dpkg configuration in `DPKG` keeps later package installations from recreating
# those under usr/.
UNWANTED = (
    "usr/share/doc",
    "usr/share/man",
    "usr/share/locale",
    "usr/share/info",
    "var/lib/apt/lists",
    "var/cache/apt",
)
DPKG = (
    "\n".join(f"path-exclude /{p}/*" for p in UNWANTED if p.startswith("usr"))
    + "\npath-include /usr/share/doc/*/copyright\n"
)


def name(source: Source) -> str:
    """Return the image reference that Dockerfiles get as BASE."""
    return versions.BASE_PULLED if source.kind == "pull" else versions.BASE_BUILT


def ensure(shell: Shell, settings: Settings, source: Source) -> str:
    """Pull or build the base image unless it exists locally.

    Raises:
        StepFailed: the download failed, or the image would have to be built for another architecture.

    """
    image = name(source)
    wanted, own = docker.architecture(), docker.architecture(target_platform="")
    if docker.has_image(shell, image, wanted):
        return f"{image.partition('@')[0]} is present"
    if source.kind == "pull":
        shell.run(["docker", "pull", image], advice="kube-flask up --images build")
        return f"pulled {image}"
    if wanted != own:
        raise StepFailed(
            f"without an image registry this machine builds images for {own} only, not for {wanted}",
            f"unset {docker.PLATFORM}, or run this on a machine that can reach a registry",
        )
    _bootstrap(shell, settings, image)
    return f"built {image} with debootstrap"


def apt_sources(written: str) -> str:
    """Return debootstrap's sources.list, extended with the updates and security archives of the same mirror."""
    mirror = written.split()[1].rstrip("/")
    return (
        f"deb {mirror} trixie main\ndeb {mirror} trixie-updates main\n"
        f"deb {mirror}-security trixie-security main\n"
    )


def _bootstrap(shell: Shell, settings: Settings, image: str) -> None:
    tree = settings.cache / "debootstrap"
    shell.run(["rm", "-rf", "--one-file-system", tree])
    shell.say("debootstrap (about 30 s)")
    shell.run(
        [
            "debootstrap",
            # Debian uses the same architecture names as Docker.
            f"--arch={docker.architecture(target_platform='')}",
            "--variant=minbase",
            "trixie",
            tree,
        ],
        advice="check that apt-get update works (debootstrap uses its own default mirror), then run this again",
    )
    for folder in UNWANTED:
        shell.run(
            [
                "find",
                tree / folder,
                "-mindepth",
                "1",
                "-not",
                "-type",
                "d",
                "-not",
                "-name",
                "copyright",
                "-delete",
            ]
        )
    (tree / "etc/dpkg/dpkg.cfg.d/slim").write_text(DPKG)
    (tree / "etc/apt/apt.conf.d/slim").write_text(
        'Acquire::Languages "none";\nAPT::Install-Recommends "false";\n'
    )
    sources = tree / "etc/apt/sources.list"
    sources.write_text(apt_sources(sources.read_text()))
    (tree / "etc/resolv.conf").unlink(missing_ok=True)
    archive = settings.cache / "base.tar"
    shell.run(["tar", "-C", tree, "--one-file-system", "-cf", archive, "."])
    shell.run(["docker", "import", "--change", 'CMD ["bash"]', archive, image])
    archive.unlink()
    shell.run(["rm", "-rf", "--one-file-system", tree])
