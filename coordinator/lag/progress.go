package lag

import (
	"sort"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/health"
)

// maxTrackedPartitions limits memory, at about 200 bytes each. Further partitions have no status while they have lag.
const maxTrackedPartitions = 100_000

// progressByGroup holds each group's partitions, sorted by topic and partition. Those that are idle and have no member
// are omitted. It is immutable once its scan has finished.
type progressByGroup map[string][]partitionProgress

// partitionProgress is what a scan keeps about a group in one partition: the facts for the next scan, and the verdict
// for reports.
type partitionProgress struct {
	diagnosis.Facts
	topic       string
	partition   int32
	verdict     diagnosis.Verdict
	statusSince diagnosis.Time
	search      *diagnosis.Search // only the scanner may follow this pointer
}

func (p *partitionProgress) name() TopicPartition { return TopicPartition{p.topic, p.partition} }

func (p *partitionProgress) hasOffset() bool { return p.Position.Offset >= 0 }

// isBlank reports whether the partition has nothing that is worth remembering.
func (p *partitionProgress) isBlank() bool {
	return p.verdict.Status == health.StatusIdle && !p.Owner.IsPresent() && p.hasOffset() && p.search == nil
}

// findProgress returns the entry for a partition, or nil.
func findProgress(all []partitionProgress, name TopicPartition) *partitionProgress {
	i, found := sort.Find(len(all), func(i int) int { return name.compare(all[i].name()) })
	if !found {
		return nil
	}
	return &all[i]
}

// members is the progress of a group's members, by id. Consumers with manual assignment have the id "".
type members map[string]diagnosis.Member

// add adds the progress of the partitions' owners.
func (m members) add(partitions []partitionProgress) {
	for i := range partitions {
		facts := &partitions[i].Facts
		m[facts.Owner.ID] = m[facts.Owner.ID].With(facts)
	}
}
