// controls.js - the server's messages name commands and options of `ctl`. The dashboard names its own control for each.

// A command that has no control stays as it is. The remedy of an alarm has no backticks.
const CONTROLS = [
    [/use `ctl actions retry [^`]*`, or `ctl actions delete-dead-letters [^`]*`/, "retry or purge them on its page"],
    [/see `ctl actions orphans`/, "see Orphaned queues on the page Connectors"],
    [/use `ctl streams replay`/, "use Replay on the stream's page"],
    [/`ctl devices browse`/, "Browse on the device's page"],
    [/`ctl devices import`/, "Import a tag list on the page Devices"],
    [/run `ctl devices trust [^`]*`/, "press Trust this certificate"],
    [/import again with --unit (\d+)/, "convert again with Modbus unit $1"],
    [/with --driver (\w+)/, "with Driver $1"],
    [/--driver reports/, "with a Driver chosen, Convert reports"],
    [/confirm that with --replace/, 'tick "Replace its gateway" to confirm that'],
    [/ \(with ctl: [^)]*\)/, ""],
    [/with `ctl admitted set`, or remove it with `ctl admitted [^`]*`/, "with Edit, or press Remove, in the list Admitted clients"],
    [/with `?ctl admitted set`?/, "on the page Admit a client"],
    [/`ctl admit [^`]*` gives/, "Admitting it again gives"],
    [/with `ctl authz move-role (\S+) before:([^`]*)`/, "$1 above $2 on the page Roles"],
    [/`ctl authz move-role ROLE before:([^`]*)`/, "Up on the page Roles, until it is above $1"],
    [/`ctl authz roles`/, "The page Roles"],
    [/use --tables-only, or --leave-out /, 'tick "Tables only", or fill in "Leave out" with '],
    [/use --tables-only \(REST: [^)]*\)/, 'tick "Tables only"'],
    [/use --leave-out /, 'fill in "Leave out" with '],
    [/run `?ctl alarms deactivate \w+`?/, "press Deactivate on the page Alarms"],
    [/`?ctl refusals`?/, "the page Refusals and drops"],
    [/`?ctl listeners`?/, "the page Listeners"],
    [/`?ctl cluster status`?/, "the page Nodes"],
    [/`ctl sites show`/, "the site's page"],
    [/`ctl conf show`/, "Settings, All settings as HOCON,"],
    [/`ctl drain` there/, "the page Node drain"],
];

export const inControlWords = (text) => CONTROLS.reduce((said, [command, control]) => said.replace(command, control), text);
