// This program runs ESLint on each JavaScript file that exempt.txt does not list, and TypeScript's checker on those of
// them that a browser loads. Run it at the root of the repository.

import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { ESLint } from 'eslint';

const toolsDir = 'tools/js';

const exempt = readFileSync(`${toolsDir}/exempt.txt`, 'utf8').split('\n');
const listed = execFileSync('git', ['ls-files', '-z', '--cached', '--others', '--exclude-standard', '*.js', '*.mjs', '*.cjs']);
const files = listed.toString().split('\0').filter((file) => existsSync(file) && !exempt.includes(file));

const eslint = new ESLint({ overrideConfigFile: `${toolsDir}/eslint.config.js` });
const findings = (await eslint.lintFiles(files)).filter((result) => result.messages.length > 0);
process.stdout.write(await (await eslint.loadFormatter()).format(findings));

// The checker also reports the exempt files. A diagnostic begins with its file, and its further lines are indented.
const tsc = spawnSync(`${toolsDir}/node_modules/.bin/tsc`, ['--project', toolsDir, '--pretty', 'false'], {
  encoding: 'utf8',
  maxBuffer: Infinity,
  stdio: ['ignore', 'pipe', 'inherit'],
});
if (tsc.status !== 0 && !tsc.stdout) throw new Error('run tsc', { cause: tsc.error ?? tsc.signal ?? tsc.status });
const errors = tsc.stdout.split(/^(?=\S)/m).filter((diagnostic) => diagnostic && !exempt.includes(diagnostic.split('(')[0]));
process.stdout.write(errors.join(''));

process.exitCode = findings.length + errors.length > 0 ? 1 : 0;
