package group

import (
	"iter"
	"slices"
	"sort"
)

// maxChunk bounds the number of elements that an insertion or removal has to move.
const maxChunk = 256

// sortedList is a sorted list with cheap insertion and removal at any position. One request, or the replay of its
// records, can insert 100,000 offsets in reverse order. A short list is a single slice, and a long one has additional
// chunks. No chunk is empty, except the head of an empty list.
type sortedList[T any] struct {
	head []T
	rest *[][]T // additional chunks, or nil
}

// position locates an element or an insertion point. Chunk 0 is head, and chunk n is rest[n-1].
type position struct{ chunk, index int }

func (l *sortedList[T]) chunk(n int) *[]T {
	if n == 0 {
		return &l.head
	}
	return &(*l.rest)[n-1]
}

// search returns the position of the element for which compare returns 0, or the insertion point. compare must return a
// negative number for earlier elements.
func (l *sortedList[T]) search(compare func(*T) int) (p position, found bool) {
	if l.rest != nil { // find the last chunk that starts at or before the element
		i, equal := slices.BinarySearchFunc(*l.rest, 0, func(c []T, _ int) int { return compare(&c[0]) })
		if p.chunk = i; equal {
			p.chunk++
		}
	}
	list := *l.chunk(p.chunk)
	p.index, found = sort.Find(len(list), func(i int) int { return -compare(&list[i]) })
	return p, found
}

// at returns the element at p. The pointer is valid until the list changes.
func (l *sortedList[T]) at(p position) *T { return &(*l.chunk(p.chunk))[p.index] }

func (l *sortedList[T]) empty() bool { return len(l.head) == 0 }

func (l *sortedList[T]) len() int {
	n := len(l.head)
	if l.rest != nil {
		for _, c := range *l.rest {
			n += len(c)
		}
	}
	return n
}

// clone returns the elements in a new slice.
func (l *sortedList[T]) clone() []T {
	if l.rest == nil {
		return slices.Clone(l.head)
	}
	return slices.Concat(append([][]T{l.head}, *l.rest...)...)
}

func (l *sortedList[T]) insert(p position, element T) {
	c := l.chunk(p.chunk)
	if *c = slices.Insert(*c, p.index, element); len(*c) <= maxChunk {
		return
	}
	cut := maxChunk / 2
	if p.index == maxChunk {
		cut = maxChunk // keep chunks full when appending in order, as replay does
	}
	second := slices.Clone((*c)[cut:])
	clear((*c)[cut:])
	*c = (*c)[:cut]
	if l.rest == nil {
		l.rest = &[][]T{}
	}
	*l.rest = slices.Insert(*l.rest, p.chunk, second)
}

func (l *sortedList[T]) remove(p position) {
	c := l.chunk(p.chunk)
	if *c = slices.Delete(*c, p.index, p.index+1); len(*c) > 0 {
		return
	}
	switch {
	case p.chunk > 0:
		*l.rest = slices.Delete(*l.rest, p.chunk-1, p.chunk)
	case l.rest != nil:
		l.head = (*l.rest)[0]
		*l.rest = slices.Delete(*l.rest, 0, 1)
	}
	if l.rest != nil && len(*l.rest) == 0 {
		l.rest = nil
	}
}

// from iterates over the elements in order, starting at p. The list must not change during the iteration.
func (l *sortedList[T]) from(p position) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		chunks := 1
		if l.rest != nil {
			chunks += len(*l.rest)
		}
		for ; p.chunk < chunks; p = (position{p.chunk + 1, 0}) {
			list := *l.chunk(p.chunk)
			for i := p.index; i < len(list); i++ {
				if !yield(&list[i]) {
					return
				}
			}
		}
	}
}

func (l *sortedList[T]) all() iter.Seq[*T] { return l.from(position{}) }
