// Package report formats benchmark results as Markdown tables and SVG charts,
// and inserts them into a document.
package report

import (
	"fmt"
	"strings"
)

// Section holds the results of one scenario.
type Section struct {
	Text   string // describes the method
	Tables []*Table
}

// Table is part of a Section. Each row has as many cells as Head.
type Table struct {
	Text string // optional caption
	Head []string
	Rows [][]any
}

// Table appends an empty table.
func (s *Section) Table(text string, head ...string) *Table {
	t := &Table{Text: text, Head: head}
	s.Tables = append(s.Tables, t)
	return t
}

// Add appends a row.
func (t *Table) Add(cells ...any) { t.Rows = append(t.Rows, cells) }

// Markdown formats the section.
func (s *Section) Markdown() string {
	var b strings.Builder
	paragraph(&b, s.Text)
	for _, t := range s.Tables {
		paragraph(&b, t.Text)
		fmt.Fprintf(&b, "| %s |\n|%s\n", strings.Join(t.Head, " | "), strings.Repeat("---|", len(t.Head)))
		for _, row := range t.Rows {
			for _, cell := range row {
				fmt.Fprintf(&b, "| %v ", cell)
			}
			b.WriteString("|\n")
		}
		b.WriteString("\n")
	}
	return b.String()
}

func paragraph(b *strings.Builder, text string) {
	if text != "" {
		fmt.Fprintf(b, "%s\n\n", text)
	}
}
