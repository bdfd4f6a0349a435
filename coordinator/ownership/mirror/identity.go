package mirror

import (
	"cmp"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
)

// Identity is what the upstream cluster shows of a sidecar. It is encoded in the sidecar's client id, which Kafka
// reports for every group member, even during a rebalance. Unknown fields are "".
type Identity struct {
	Cluster    string // --cluster
	Admin      string // --admin
	Pod        string
	Namespace  string
	Kubernetes string // a short hash that identifies the Kubernetes cluster
	Address    string // where peers reach the sidecar
	ClusterID  string // only for a placeholder or the lease's holder; see Mirror.join

	// SessionTimeout is that of the lease, such as "30s". Only its holder sets it, and only if it is not MinLeaseSession.
	SessionTimeout string
}

// identityField is an optional field of the client id.
type identityField struct {
	key   string
	value *string
}

func (i *Identity) fields() []identityField {
	return []identityField{
		{"pod", &i.Pod}, {"namespace", &i.Namespace}, {"kubernetes", &i.Kubernetes}, {"address", &i.Address},
		{"id", &i.ClusterID}, {"session", &i.SessionTimeout},
	}
}

// ClientID returns "offset-sidecar/CLUSTER@ADMIN", followed by ";key=value" for each other field that is known.
func (i Identity) ClientID() string {
	id := api.SidecarClientIDPrefix + i.Cluster + "@" + i.Admin
	for _, f := range i.fields() {
		if *f.value != "" {
			id += ";" + f.key + "=" + *f.value
		}
	}
	return id
}

// ParseIdentity is the inverse of ClientID. host is the client's address according to Kafka, which may be that of a NAT
// gateway. It is used if the client id has no address.
func ParseIdentity(clientID, host string) Identity {
	i := Identity{Address: strings.TrimPrefix(host, "/")}
	rest, ok := strings.CutPrefix(clientID, api.SidecarClientIDPrefix)
	if !ok {
		return i
	}
	parts := strings.Split(rest, ";")
	i.Cluster, i.Admin, _ = strings.Cut(parts[0], "@")
	for _, part := range parts[1:] {
		for _, f := range i.fields() {
			if value, ok := strings.CutPrefix(part, f.key+"="); ok {
				*f.value = value
			}
		}
	}
	return i
}

// Scope returns the suffix that tells sidecar clusters with the same name apart upstream, or "" if there is none.
func (i Identity) Scope() string { return strings.Trim(i.Namespace+"."+i.Kubernetes, ".") }

// String describes the sidecar to an operator, such as "pod shop-0 in namespace staging at 10.0.0.7".
func (i Identity) String() string {
	text := "a sidecar"
	if i.Pod != "" {
		text = "pod " + i.Pod
	}
	if i.Namespace != "" {
		text += " in namespace " + i.Namespace
	}
	return text + " at " + cmp.Or(i.Address, "an unknown address")
}

// describe is like other.String, but also says whether other is in a different Kubernetes cluster than i.
func (i Identity) describe(other Identity) string {
	if i.Kubernetes != "" && other.Kubernetes != "" && i.Kubernetes != other.Kubernetes {
		return other.String() + " in another Kubernetes cluster"
	}
	return other.String()
}
