package store

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
)

// A journal file (docs/internals/formats.md) begins with a header and goes on with raft's entries, one after the other, up to the first
// bytes that are none: the file is used again and again, and each checksum covers its generation.
const (
	journalMagic       = "osjourn1"
	journalHeaderBytes = 28
	journalEntryHead   = 12 // length of the value, index
	journalEntryBytes  = journalEntryHead + 4
)

// journalFile is one file, and where its entries are.
type journalFile struct {
	file       *os.File
	generation uint64
	salt       uint32   // of its checksums
	first      uint64   // index of the first entry
	ends       []uint32 // where each entry ends; none: the file is free
}

// next is the index that would follow.
func (f *journalFile) next() uint64 { return f.first + uint64(len(f.ends)) }

// end is where the next entry goes.
func (f *journalFile) end() int64 {
	if len(f.ends) == 0 {
		return journalHeaderBytes
	}
	return int64(f.ends[len(f.ends)-1])
}

// offsetOf is where an entry begins.
func (f *journalFile) offsetOf(index uint64) int64 {
	if index == f.first {
		return journalHeaderBytes
	}
	return int64(f.ends[index-f.first-1])
}

// valueBytesBefore is how many bytes the values of the entries before index take.
func (f *journalFile) valueBytesBefore(index uint64) int64 {
	return f.offsetOf(index) - journalHeaderBytes - int64(index-f.first)*journalEntryBytes
}

// read gives the values of the entries from index on, as the database has them: as many as fit into size bytes and, if they are
// small, into a transaction; at least one.
func (f *journalFile) read(index uint64, size int64) ([][]byte, error) {
	from, to := f.offsetOf(index), index+1
	for to < f.next() && to-index < MaxEntryRecords && f.offsetOf(to+1)-from <= size {
		to++
	}
	b := make([]byte, f.offsetOf(to)-from)
	if _, err := f.file.ReadAt(b, from); err != nil {
		return nil, err
	}
	values := make([][]byte, 0, to-index)
	for at := int64(0); index < to; index++ {
		next := f.offsetOf(index+1) - from
		values = append(values, b[at+journalEntryHead:next-4:next-4])
		at = next
	}
	return values, nil
}

// setGeneration sets the generation: later ones hold later entries.
func (f *journalFile) setGeneration(id, generation uint64) {
	f.generation = generation
	f.salt = crc32.Checksum(f.header(id)[:journalHeaderBytes-4], castagnoli)
}

func (f *journalFile) header(id uint64) []byte {
	b := append(make([]byte, 0, journalHeaderBytes), journalMagic...)
	b = binary.BigEndian.AppendUint64(b, id)
	b = binary.BigEndian.AppendUint64(b, f.generation)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// appendEntry adds an entry to b: length, index, value, checksum.
func (f *journalFile) appendEntry(b []byte, index uint64, value []byte) []byte {
	from := len(b)
	b = binary.BigEndian.AppendUint32(b, uint32(len(value)))
	b = binary.BigEndian.AppendUint64(b, index)
	b = append(b, value...)
	return binary.BigEndian.AppendUint32(b, crc32.Update(f.salt, castagnoli, b[from:]))
}

// scanJournal reads a file's content as a kill or a power cut has left it. Without an entry of this journal the file is free.
func scanJournal(b []byte, id uint64) *journalFile {
	f := &journalFile{}
	if len(b) < journalHeaderBytes {
		return f
	}
	f.setGeneration(id, binary.BigEndian.Uint64(b[16:]))
	if string(b[:journalHeaderBytes]) != string(f.header(id)) {
		return f
	}
	for at := journalHeaderBytes; ; {
		index, n := f.parseEntry(b[at:])
		if n == 0 || len(f.ends) > 0 && index != f.next() {
			break
		}
		if len(f.ends) == 0 {
			f.first = index
		}
		at += n
		f.ends = append(f.ends, uint32(at))
	}
	return f
}

// parseEntry reads the entry at the beginning of b. n is 0 if there is none.
func (f *journalFile) parseEntry(b []byte) (index uint64, n int) {
	if len(b) < journalEntryBytes {
		return 0, 0
	}
	size := uint64(binary.BigEndian.Uint32(b)) + journalEntryBytes
	if size > uint64(len(b)) || binary.BigEndian.Uint32(b[size-4:]) != crc32.Update(f.salt, castagnoli, b[:size-4]) {
		return 0, 0
	}
	return binary.BigEndian.Uint64(b[4:]), int(size)
}

// createJournalFile creates a file whose blocks have been written once: then a sync has nothing but the data to write.
func createJournalFile(path string, size int) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	zeroes := make([]byte, 64<<10)
	for at := 0; at < size && err == nil; at += len(zeroes) {
		_, err = file.WriteAt(zeroes, int64(at))
	}
	if err = errors.Join(err, file.Sync()); err != nil {
		return nil, errors.Join(err, file.Close(), os.Remove(path))
	}
	return file, nil
}
