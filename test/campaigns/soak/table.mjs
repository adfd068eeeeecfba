/** Formats the progress of each campaign as a table. */

export function formatSoakTable(campaigns, state) {
  const rows = campaigns.map((campaign) => {
    const { done, tasks, ms, skipped } = state.of(campaign);
    const failures = state.failures.filter((failure) => failure.kind === campaign.name).length;
    return [
      campaign.name,
      done.toLocaleString("en"),
      campaign.unit,
      campaign.goal.toLocaleString("en"),
      `${((100 * done) / campaign.goal).toFixed(1)} %`,
      String(tasks),
      `${(ms / 60_000).toFixed(1)} min`,
      skipped === undefined ? String(failures) : `skipped: ${skipped}`,
    ];
  });
  const head = ["campaign", "done", "unit", "goal in 8 h", "reached", "tasks", "time", "failed"];
  const all = [head, ...rows];
  const widths = head.map((_, column) => Math.max(...all.map((row) => row[column].length)));
  return all
    .map((row) =>
      row
        .map((cell, column) => cell.padEnd(widths[column]))
        .join("  ")
        .trimEnd(),
    )
    .join("\n");
}
