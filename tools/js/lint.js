// This program runs ESLint on each JavaScript file that exempt.txt does not list, and TypeScript's checker on those of
// them that a browser loads. Run it at the root of the repository.

import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { ESLint } from 'eslint';
import ts from 'typescript';

const toolsDir = 'tools/js';

const exempt = readFileSync(`${toolsDir}/exempt.txt`, 'utf8').split('\n');
const listed = execFileSync('git', ['ls-files', '-z', '--cached', '--others', '--exclude-standard', '*.js', '*.mjs', '*.cjs']);
const files = listed.toString().split('\0').filter((file) => existsSync(file) && !exempt.includes(file));

const eslint = new ESLint({ overrideConfigFile: `${toolsDir}/eslint.config.js` });
const findings = (await eslint.lintFiles(files)).filter((result) => result.messages.length > 0);
process.stdout.write(await (await eslint.loadFormatter()).format(findings));

// The tsc command would also report the exempt files that these import.
const sources = files.filter((file) => file.includes('/assets/'));
const { config } = ts.readConfigFile(`${toolsDir}/tsconfig.json`, ts.sys.readFile);
const { options, errors } = ts.convertCompilerOptionsFromJson(config.compilerOptions, ts.sys.resolvePath(toolsDir));
const program = ts.createProgram(sources.map(ts.sys.resolvePath), options);
for (const file of sources) errors.push(...ts.getPreEmitDiagnostics(program, program.getSourceFile(ts.sys.resolvePath(file))));
process.stdout.write(ts.formatDiagnostics(errors, ts.createCompilerHost(options)));

process.exitCode = findings.length + errors.length > 0 ? 1 : 0;
