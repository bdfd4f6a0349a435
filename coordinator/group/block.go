package group

import "github.com/twmb/franz-go/pkg/kbin"

// partitionsPerRecord is how many consecutive partitions share a record of bases or spans. A record for each would triple
// the log's traffic.
const partitionsPerRecord = 64

// blockRecords holds the values of such records, by group and by the first partition of each.
type blockRecords map[string]map[Partition][]byte

// swap implements State.swap for these records.
func (all blockRecords) swap(k recordKey, value []byte) (previous []byte) {
	id := string(k.group)
	if all[id] == nil {
		all[id] = map[Partition][]byte{}
	}

	previous = swapIn(all[id], Partition{string(k.topic), k.partition}, value)
	if len(all[id]) == 0 {
		delete(all, id)
	}
	return previous
}

func firstInRecord(p Partition) Partition {
	return Partition{p.Topic, p.Index - p.Index%partitionsPerRecord}
}

func blockRecordKey(keyType int16, id string, first Partition) []byte {
	return kbin.AppendInt32(kbin.AppendString(groupKey(keyType, id), first.Topic), first.Index)
}
