package report

import (
	"bytes"
	"image/color"
	"strconv"
	"time"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// Chart plots throughput and longest wait against the number of processes.
type Chart struct {
	Run    time.Duration // length of each measurement
	Series []Series      // at least one, all with the same process counts
}

// Series holds the results of one library.
type Series struct {
	Name   string
	Points []Point
}

// Point is the result of one measurement.
type Point struct {
	Processes int
	Rate      float64 // cycles per second
	Longest   time.Duration
	Starved   bool // the longest wait spanned the run
}

// The colours are from Okabe and Ito's colour-blind-safe palette.
var styles = []draw.GlyphStyle{
	{Color: color.RGBA{0, 114, 178, 255}, Radius: 3.5, Shape: draw.CircleGlyph{}},
	{Color: color.RGBA{230, 159, 0, 255}, Radius: 3.5, Shape: draw.BoxGlyph{}},
	{Color: color.RGBA{213, 94, 0, 255}, Radius: 5, Shape: draw.SquareGlyph{}},
	{Color: color.RGBA{0, 158, 115, 255}, Radius: 4, Shape: draw.PyramidGlyph{}},
	{Color: color.RGBA{204, 121, 167, 255}, Radius: 5, Shape: draw.RingGlyph{}},
}

// SVG draws the two panels side by side, with the legend below them.
func (c *Chart) SVG() ([]byte, error) {
	const width, height, legendHeight vg.Length = 680, 290, 30
	canvas := vgsvg.New(width, height)
	dc := draw.New(canvas)
	dc.SetColor(color.White)
	dc.Fill(dc.Rectangle.Path())

	rate := c.panel("Cycles per second (higher is better)")
	wait := c.panel("Longest wait (log scale, lower is better)")
	legendX := vg.Length(40)
	for i, series := range c.Series {
		legend := plot.NewLegend()
		for panel, y := range map[*plot.Plot]func(Point) float64{
			rate: func(p Point) float64 { return p.Rate },
			wait: c.waitSeconds,
		} {
			var xys plotter.XYs
			for _, p := range series.Points {
				xys = append(xys, plotter.XY{X: float64(p.Processes), Y: y(p)})
			}
			line, points, err := plotter.NewLinePoints(xys)
			if err != nil {
				return nil, err
			}
			points.GlyphStyle = styles[i%len(styles)]
			line.Color, line.Width = points.Color, 1.5
			panel.Add(line, points)
			if panel == rate {
				legend.Add(series.Name, line, points)
			}
		}
		legend.Left, legend.XOffs, legend.YOffs = true, legendX, 8
		legend.Draw(dc)
		legendX += legend.Rectangle(dc).Size().X + 18
	}
	rate.Y.Min, rate.Y.Max = 0, 1.1*rate.Y.Max
	wait.Y.Min, wait.Y.Max = wait.Y.Min/2, c.Run.Seconds()
	wait.Y.Scale, wait.Y.Tick.Marker = plot.LogScale{}, c.waitTicks()
	rate.Draw(draw.Crop(dc, 10, -width/2-25, legendHeight, -8))
	wait.Draw(draw.Crop(dc, width/2-10, -10, legendHeight, -8))

	var b bytes.Buffer
	_, err := canvas.WriteTo(&b)
	return b.Bytes(), err
}

func (c *Chart) panel(title string) *plot.Plot {
	var ticks plot.ConstantTicks
	for _, p := range c.Series[0].Points {
		ticks = append(ticks, plot.Tick{Value: float64(p.Processes), Label: strconv.Itoa(p.Processes)})
	}
	p := plot.New()
	p.Title.Text, p.Title.Padding, p.X.Label.Text = title, 8, "Processes"
	p.X.Scale, p.X.Tick.Marker = plot.LogScale{}, ticks
	grid := plotter.NewGrid()
	grid.Vertical.Color, grid.Horizontal.Color = nil, color.Gray{Y: 190}
	p.Add(grid)
	return p
}

func (c *Chart) waitSeconds(p Point) float64 {
	if p.Starved {
		return c.Run.Seconds()
	}
	return max(p.Longest, time.Microsecond).Seconds() // a log scale has no zero
}

func (c *Chart) waitTicks() plot.ConstantTicks {
	ticks := plot.ConstantTicks{{Value: c.Run.Seconds(), Label: "starved for\nthe whole run"}}
	for decade := time.Millisecond; decade < c.Run; decade *= 10 {
		for _, d := range []time.Duration{decade, 3 * decade} {
			if d < c.Run/2 { // leave room for the top label
				ticks = append(ticks, plot.Tick{Value: d.Seconds(), Label: d.String()})
			}
		}
	}
	return ticks
}
