package group

import (
	"cmp"
	"iter"
	"slices"

	"github.com/google/btree"
)

const (
	treeDegree   = 32 // with 16, nodes that are filled in order waste twice as much memory
	maxShortList = 256
)

// sortedList holds elements in the order of their keys. A short list is a slice, because most have a few elements and
// a B-tree's own overhead would exceed them. A long list is a B-tree, because one request can insert 100,000 offsets in
// reverse order. Pointers to elements are valid until the list changes.
type sortedList[K cmp.Ordered, T interface{ key() K }] struct {
	short []T
	long  *btree.BTreeG[treeItem[K, T]] // replaces short if it is not nil
}

type treeItem[K, T any] struct {
	key     K
	element *T
}

func (l *sortedList[K, T]) search(key K) (int, bool) {
	return slices.BinarySearchFunc(l.short, key, func(e T, key K) int { return cmp.Compare(e.key(), key) })
}

// get returns the element with this key, or nil.
func (l *sortedList[K, T]) get(key K) *T {
	if l.long != nil {
		item, _ := l.long.Get(treeItem[K, T]{key: key})
		return item.element
	}
	if i, found := l.search(key); found {
		return &l.short[i]
	}
	return nil
}

// insert adds an element whose key is not in the list.
func (l *sortedList[K, T]) insert(element T) {
	i, _ := l.search(element.key())
	l.short = slices.Insert(l.short, i, element)
	if len(l.short) > maxShortList {
		l.long = btree.NewG(treeDegree, func(a, b treeItem[K, T]) bool { return a.key < b.key })
	}

	if l.long != nil {
		for _, e := range l.short {
			l.long.ReplaceOrInsert(treeItem[K, T]{e.key(), &e})
		}
		l.short = nil
	}
}

func (l *sortedList[K, T]) remove(key K) {
	if l.long != nil {
		l.long.Delete(treeItem[K, T]{key: key})
	} else if i, found := l.search(key); found {
		l.short = slices.Delete(l.short, i, i+1)
	}
}

func (l *sortedList[K, T]) len() int {
	if l.long != nil {
		return l.long.Len()
	}
	return len(l.short)
}

func (l *sortedList[K, T]) empty() bool { return l.len() == 0 }

// from iterates over the elements whose key is at least first. The list must not change during the iteration.
func (l *sortedList[K, T]) from(first K) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		if l.long != nil {
			visit := func(item treeItem[K, T]) bool { return yield(item.element) }
			l.long.AscendGreaterOrEqual(treeItem[K, T]{key: first}, visit)
		}
		for i, _ := l.search(first); i < len(l.short); i++ {
			if !yield(&l.short[i]) {
				return
			}
		}
	}
}
