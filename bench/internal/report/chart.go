package report

import (
	"bytes"
	"image/color"
	"slices"
	"time"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// Chart plots results in panels that share their X axis.
type Chart struct {
	X, Y    string  // labels of the axes
	Latency bool    // Y is in seconds, on a log scale; otherwise the scale is linear from zero
	Mark    float64 // the Y of a dashed line
	Panels  []Panel
}

// Panel is one plot of a Chart.
type Panel struct {
	Title  string
	Series []Series
}

// Series holds the results of one library. A name has the same style in every panel.
type Series struct {
	Name   string
	Points []Point
}

// Add appends a point.
func (s *Series) Add(x, y float64) { s.Points = append(s.Points, Point{x, y}) }

// Point is the result of one measurement.
type Point struct{ X, Y float64 }

// The colours are from Okabe and Ito's colour-blind-safe palette.
var styles = []draw.GlyphStyle{
	{Color: color.RGBA{0, 114, 178, 255}, Radius: 3, Shape: draw.CircleGlyph{}},
	{Color: color.RGBA{86, 180, 233, 255}, Radius: 3, Shape: draw.RingGlyph{}},
	{Color: color.RGBA{230, 159, 0, 255}, Radius: 3, Shape: draw.BoxGlyph{}},
	{Color: color.RGBA{213, 94, 0, 255}, Radius: 3.5, Shape: draw.SquareGlyph{}},
	{Color: color.RGBA{0, 158, 115, 255}, Radius: 3.5, Shape: draw.PyramidGlyph{}},
	{Color: color.RGBA{204, 121, 167, 255}, Radius: 3.5, Shape: draw.CrossGlyph{}},
	{Color: color.RGBA{0, 0, 0, 255}, Radius: 3.5, Shape: draw.TriangleGlyph{}},
}

// SVG draws the panels side by side, with the legend below them.
func (c *Chart) SVG() ([]byte, error) {
	const width, height, legendHeight vg.Length = 820, 320, 50
	canvas := vgsvg.New(width, height)
	dc := draw.New(canvas)
	dc.SetColor(color.White)
	dc.Fill(dc.Rectangle.Path())

	var names []string
	var plots []*plot.Plot
	maxX := 0.0
	for _, panel := range c.Panels {
		p := c.newPlot(panel.Title)
		for _, series := range panel.Series {
			line, points, err := plotter.NewLinePoints(c.xys(series))
			if err != nil {
				return nil, err
			}
			isNew := !slices.Contains(names, series.Name)
			if isNew {
				names = append(names, series.Name)
			}
			points.GlyphStyle = styles[slices.Index(names, series.Name)%len(styles)]
			line.Color, line.Width = points.Color, 1.5
			p.Add(line, points)
			if isNew {
				drawLegendEntry(dc, len(names)-1, series.Name, line, points)
			}
		}
		plots, maxX = append(plots, p), max(maxX, p.X.Max)
	}
	tiles := draw.Tiles{
		Rows: 1, Cols: len(plots), PadX: 20, PadLeft: 10, PadRight: 10, PadTop: 8, PadBottom: legendHeight,
	}
	for i, p := range plots {
		p.X.Max = maxX
		p.Draw(tiles.At(dc, i, 0))
	}

	var b bytes.Buffer
	_, err := canvas.WriteTo(&b)
	// Times has the same metrics as the font of the layout, and more viewers have it.
	const font = "font-family:Liberation Serif"
	return bytes.ReplaceAll(b.Bytes(), []byte(font), []byte(font+",Times New Roman,Times,serif")), err
}

// drawLegendEntry draws the i-th entry of a legend with two rows. The columns are
// wide enough for a viewer that substitutes a wider font.
func drawLegendEntry(dc draw.Canvas, i int, name string, thumbnails ...plot.Thumbnailer) {
	const columnWidth, rowHeight = 200, 18
	legend := plot.NewLegend()
	legend.Add(name, thumbnails...)
	legend.Left = true
	legend.XOffs, legend.YOffs = vg.Length(40+i/2*columnWidth), vg.Length(26-i%2*rowHeight)
	legend.Draw(dc)
}

// newPlot returns an empty plot. Its axes grow to fit the points that are added.
func (c *Chart) newPlot(title string) *plot.Plot {
	p := plot.New()
	p.Title.Text, p.Title.Padding, p.X.Label.Text, p.Y.Label.Text = title, 8, c.X, c.Y
	p.X.Min, p.Y.Min, p.Y.Max = 0, 0, 1.1*c.Mark
	if c.Latency {
		var ticks plot.ConstantTicks
		for _, ms := range []time.Duration{10, 30, 100, 300, 1000} {
			d := ms * time.Millisecond
			ticks = append(ticks, plot.Tick{Value: d.Seconds(), Label: d.String()})
		}
		p.Y.Scale, p.Y.Tick.Marker, p.Y.Min, p.Y.Max = plot.LogScale{}, ticks, 0.005, 1
	}
	grid := plotter.NewGrid()
	grid.Vertical.Color, grid.Horizontal.Color = nil, color.Gray{Y: 210}
	mark := plotter.NewFunction(func(float64) float64 { return c.Mark })
	mark.Dashes = []vg.Length{4, 3}
	p.Add(grid, mark)
	return p
}

func (c *Chart) xys(s Series) (xys plotter.XYs) {
	for _, p := range s.Points {
		if c.Latency {
			p.Y = max(p.Y, time.Microsecond.Seconds()) // a log scale has no zero
		}
		xys = append(xys, plotter.XY(p))
	}
	return xys
}
