package scaletest

import "github.com/offset-sidecar/offset-sidecar/internal/bigkafka"

// Factor is how much larger the larger size is.
const Factor = 10

// Size describes an application and its Kafka cluster.
type Size struct {
	Cluster    bigkafka.Size // what belongs to other teams
	Topics     int           // of the groups StoppedGroup and RunningGroup
	Partitions int           // of each of those topics
	Groups     int           // the application's other groups, with two partitions each
	Members    int           // of RunningGroup
	Commits    int           // in the history of StoppedGroup, for each partition
}

// Dimension is a set of ways in which a Size can grow.
type Dimension uint8

// The dimensions. Cluster is the topics and groups of other teams.
const (
	Cluster Dimension = 1 << iota
	Topics
	Partitions
	Groups
	Members
	History
)

// Dimensions lists each dimension.
var Dimensions = []Dimension{Cluster, Topics, Partitions, Groups, Members, History}

func (d Dimension) String() string {
	return map[Dimension]string{
		Cluster: "cluster", Topics: "topics", Partitions: "partitions", Groups: "groups", Members: "members", History: "history",
	}[d]
}

// Grown returns a size that is Factor times as large in one dimension.
func (s Size) Grown(d Dimension) Size {
	grown := map[Dimension][]*int{
		Cluster:    {&s.Cluster.Topics, &s.Cluster.Groups},
		Topics:     {&s.Topics},
		Partitions: {&s.Partitions},
		Groups:     {&s.Groups},
		Members:    {&s.Members},
		History:    {&s.Commits},
	}
	for _, n := range grown[d] {
		*n *= Factor
	}
	return s
}
