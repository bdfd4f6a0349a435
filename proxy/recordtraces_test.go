package proxy

import "testing"

func TestRecordLinksOfLaggingConsumerSurviveOtherTraffic(t *testing.T) {
	var l recordTraces
	fetch := func(p topicPartition, from int64) {
		records := make([]tracedRecord, 10_000)
		for i := range records {
			records[i].offset = from + int64(i)
		}
		l.add(p, records)
	}
	slow, fast, uncommitted := topicPartition{id: 0}, topicPartition{id: 1}, topicPartition{id: 2}
	fetch(slow, 0)
	fetch(slow, 5000) // again, after a rebalance
	for from := int64(0); from < 2*maxTracedRecords; from += 10_000 {
		fetch(fast, from)
		l.commit("fast", []committedOffset{{fast, from + 10_000}})
		fetch(uncommitted, from)
	}
	if n := len(l.records[slow]) + len(l.records[fast]) + len(l.records[uncommitted]); n != l.count || n > maxTracedRecords {
		t.Errorf("%d records are kept, and %d counted", n, l.count)
	}
	for offset := int64(1); offset <= 15_000; offset++ {
		if links := l.commit("slow", []committedOffset{{slow, offset}}); len(links) != 1 {
			t.Fatalf("the commit of %d has %d links", offset, len(links))
		}
	}
}

func TestRecordLinkNamesItsRecord(t *testing.T) {
	var l recordTraces
	p := topicPartition{"orders", 3}
	l.add(p, []tracedRecord{{offset: 41}})
	links := l.commit("g", []committedOffset{{p, 50}})
	if len(links) != 1 || links[0].Topic != "orders" || links[0].Partition != 3 || links[0].Offset != 41 {
		t.Errorf("got %+v", links)
	}
}
