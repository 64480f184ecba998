"""Load test reports: terminal output, CSV, plots as PNG or HTML, and comparisons of results.

Every function takes a Result; `read_runs` reads results from the files of --json. Plots need matplotlib.

Upstream: etcd's pkg/report.
"""

from kvcluster.bench.metrics import FailCondition, parse_condition
from kvcluster.bench.report.compare import compare, compare_text, median_run, read_sides, reject_same_file, spread_text
from kvcluster.bench.report.compare_page import compare_html
from kvcluster.bench.report.compare_sweeps import compare_sweeps_text
from kvcluster.bench.report.files import build_csv, encode_json, read_runs, read_sweep
from kvcluster.bench.report.gate import find_gate_claims, parse_gate_condition
from kvcluster.bench.report.html import build_html
from kvcluster.bench.report.knee_plot import draw_knee_png, draw_knee_svg
from kvcluster.bench.report.plots import draw_png, require_matplotlib
from kvcluster.bench.report.sweep import (
    SweepReport,
    build_sweep_csv,
    build_sweep_html,
    build_sweep_text,
    format_step,
    format_step_header,
)
from kvcluster.bench.report.text import build_text
