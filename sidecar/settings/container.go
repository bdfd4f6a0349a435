package settings

import (
	"os"
	"runtime"
)

// ContainerVariable is the environment variable that the Dockerfile sets to identify the image.
const ContainerVariable = "CONTAINER_OF"

// ContainerSocket returns the name of the abstract Unix socket for the image's health check, or "" outside the image.
// Abstract names belong to the network namespace, which containers may share, so the name includes the mount namespace.
func ContainerSocket(lookup func(string) (string, bool)) string {
	image, ok := lookup(ContainerVariable)
	if !ok || runtime.GOOS != "linux" { // other systems would create a file
		return ""
	}
	mounts, _ := os.Readlink("/proc/self/ns/mnt")
	return "@" + image + "/" + mounts
}

// hostDataDir is the default parent of root's data directories on a host.
const hostDataDir = "/var/lib/offset-sidecar"

// HasHostDataDir reports whether hostDataDir exists. The image does not contain it, so in a container it must be a
// volume.
func HasHostDataDir() bool {
	_, err := os.Stat(hostDataDir)
	return err == nil
}
